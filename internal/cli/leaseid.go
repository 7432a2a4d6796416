package cli

import (
	"errors"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// ParseLeaseID parses the hexadecimal ID of a lease. JSON output has decimal IDs, and those that a server chooses have more
// digits than any hexadecimal one. So they are accepted too, except by etcdctl.
func (a *App) ParseLeaseID(text string) (clientv3.LeaseID, error) {
	const hexDigitsMax = 16
	id, err := strconv.ParseInt(text, 16, 64)
	if errors.Is(err, strconv.ErrRange) && len(text) > hexDigitsMax && a.Called != Etcdctl {
		if decimal, err := strconv.ParseInt(text, 10, 64); err == nil {
			return clientv3.LeaseID(decimal), nil
		}
	}
	return clientv3.LeaseID(id), err
}
