package bootstrap

import "fmt"

// CheckReplica returns an error unless --replica matches the directory. The flag must always match, because it also
// determines the role in which the server joins again after it has lost its data or was removed.
func (d *DataDir) CheckReplica(replica bool) error {
	const change = "To change its role, see 'kvorum rejoin --help'"
	switch {
	case d.Identity.Member == 0 || d.Identity.Replica == replica:
		return nil
	case replica:
		return fmt.Errorf("%s does not belong to a replica: start the server without --replica. %s", d.Path, change)
	}
	return fmt.Errorf("%s belongs to a read replica: start the server with --replica. %s", d.Path, change)
}
