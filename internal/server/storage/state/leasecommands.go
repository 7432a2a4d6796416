package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/wire"
)

// AffectedLeases returns the leases that an encoded command may create or delete. If all is true, it may be any lease.
func AffectedLeases(command []byte) (ids []LeaseID, all bool) {
	c, ok := parseCommand(command)
	if !ok || c.Kind == Trace {
		return nil, false // it will be refused
	}
	leases := kinds[c.Kind].leases
	if leases == nil {
		return nil, true // a newer version may know the kind
	}
	return leases(c.Encoded)
}

func noLease([]byte) (ids []LeaseID, all bool) { return nil, false }

// anyLease is always safe, but delays renewals until the command is applied. It suits rare kinds.
func anyLease([]byte) (ids []LeaseID, all bool) { return nil, true }

func grantedLease(request []byte) (ids []LeaseID, all bool) {
	q := new(pb.LeaseGrantRequest)
	if !wire.Decode(request, q) {
		return nil, true
	}
	return []LeaseID{LeaseID(q.ID)}, false
}

func revokedLease(request []byte) (ids []LeaseID, all bool) {
	q := new(pb.LeaseRevokeRequest)
	if !wire.Decode(request, q) {
		return nil, true
	}
	return []LeaseID{LeaseID(q.ID)}, false
}

func expiredLeases(request []byte) (ids []LeaseID, all bool) {
	q := new(commandpb.LeaseExpireRequest)
	if !wire.Decode(request, q) {
		return nil, true
	}
	for _, l := range q.Leases {
		ids = append(ids, LeaseID(l.GetID()))
	}
	return ids, false
}
