package bootstrap

import "fmt"

// CheckWitness returns an error if the directory belongs to a witness and the server is not one, or the reverse.
func (d *DataDir) CheckWitness(witness bool) error {
	switch {
	case d.Identity.Member == 0 || d.Identity.Witness == witness:
		return nil
	case witness:
		return fmt.Errorf("%s contains the data of an ordinary member: start it with 'kvorum server', or give the witness another --data-dir", d.Path)
	}
	return fmt.Errorf("%s belongs to a witness and contains no keys: start it with 'kvorum witness', or give the new member another --data-dir", d.Path)
}
