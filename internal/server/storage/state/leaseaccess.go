package state

import "github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"

// leaseKeys checks a right on all keys of a lease. It checks one key in each permitted range and
// skips the others, so its cost does not grow with the lease.
func (a Access) leaseKeys(right auth.Right, id LeaseID) error {
	for from := ""; ; {
		key, ok := a.view.leases.KeyFrom(id, from)
		if !ok {
			return nil
		}
		if err := a.keys(right, []byte(key), nil); err != nil {
			return err
		}
		if from = a.rights.Reach(right, []byte(key)); from == "" {
			return nil
		}
	}
}
