package bootstrap

import "fmt"

// CheckWitness returns an error if the directory belongs to a witness and the server is none, or the reverse.
func (d *DataDir) CheckWitness(witness bool) error {
	switch {
	case d.Identity.Member == 0 || d.Identity.Witness == witness:
		return nil
	case witness:
		return fmt.Errorf("%s contains the data of an ordinary member: start it with 'kvorum server', or give the witness another --data-dir", d.Path)
	}
	return fmt.Errorf("%s belongs to a witness and contains no keys: start it with 'kvorum witness', or give the new member another --data-dir", d.Path)
}

// CheckReplica does the same for a read replica. The flag must always match the directory, because it also determines
// the role in which the server joins again after it has lost its data or was removed.
func (d *DataDir) CheckReplica(replica bool) error {
	const change = "To change its role, see 'kvorum rejoin --help'"
	switch {
	case d.Identity.Member == 0 || d.Identity.Replica == replica:
		return nil
	case replica:
		return fmt.Errorf("%s does not belong to a read replica: start the server without --replica. %s", d.Path, change)
	}
	return fmt.Errorf("%s belongs to a read replica: start the server with --replica. %s", d.Path, change)
}
