package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/format/commandpb"
	"github.com/kvorum/kvorum/internal/format/wire"
)

// AffectedLeases returns the leases that an encoded command may create or delete. If all is true, it may be any lease.
func AffectedLeases(command []byte) (ids []LeaseID, all bool) {
	c, ok := parseCommand(command)
	if !ok {
		return nil, false // it will be rejected
	}
	switch c.Kind {
	case LeaseGrant:
		q := new(pb.LeaseGrantRequest)
		if wire.Decode(c.Encoded, q) {
			return []LeaseID{LeaseID(q.ID)}, false
		}
	case LeaseRevoke:
		q := new(pb.LeaseRevokeRequest)
		if wire.Decode(c.Encoded, q) {
			return []LeaseID{LeaseID(q.ID)}, false
		}
	case LeaseExpire:
		q := new(commandpb.LeaseExpireRequest)
		if wire.Decode(c.Encoded, q) {
			for _, l := range q.Leases {
				ids = append(ids, LeaseID(l.GetID()))
			}
			return ids, false
		}
	case Put, DeleteRange, Txn, Compact, Tree, LeaseCheckpoint, Timestamp, Trace, Auth, Alarm, Publish:
		return nil, false
	}
	return nil, true // the safe default for rare and new kinds
}
