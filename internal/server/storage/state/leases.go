package state

import (
	"iter"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/lease"
)

// LeaseSecondsMax is the longest TTL of a lease.
const LeaseSecondsMax = lease.SecondsMax

// Lease returns the lease with an id.
func (v *View) Lease(id LeaseID) (Lease, bool) { return v.leases.Find(id) }

// Leases yields all leases in the order of their ids.
func (v *View) Leases() iter.Seq[Lease] { return v.leases.All() }

// LeaseCount returns how many leases there are.
func (v *View) LeaseCount() int { return v.leases.Len() }

// LeaseKeys yields the keys that are attached to a lease, in order.
func (v *View) LeaseKeys(id LeaseID) iter.Seq[string] { return v.leases.Keys(id) }

// LeaseKeyCount returns the number of keys that are attached to a lease.
func (v *View) LeaseKeyCount(id LeaseID) int { return v.leases.KeyCount(id) }

// CheckLeaseGrant returns an error if the TTL is too long.
func CheckLeaseGrant(q *pb.LeaseGrantRequest) error {
	if q.TTL > LeaseSecondsMax {
		return fault.LeaseTTLTooLarge
	}
	return nil
}

func (b *batch) grantLease(q *pb.LeaseGrantRequest) (Outcome, error) {
	id := LeaseID(q.ID)
	if id == 0 {
		return refuse(fault.LeaseNotFound), nil
	}
	if err := CheckLeaseGrant(q); err != nil {
		return refused(err)
	}
	if b.next.leases.Has(id) {
		return refuse(fault.LeaseExists), nil
	}

	l := Lease{ID: id, Granted: max(1, q.TTL)}
	if b.next.Format >= originsFormat {
		l.Since = uint64(b.next.Index)
	}
	if b.next.Format >= adminFormat {
		l.Owner = b.principal.User
	}
	b.next.leases = b.next.leases.Put(&b.rows, l)
	b.recordFact(q.ID)
	b.recordFact(l.Granted)

	return Outcome{
		Response: &pb.LeaseGrantResponse{Header: header(b.keys.Revision()), ID: q.ID, TTL: l.Granted},
		Leases:   []LeaseChange{{Lease: l, New: true}},
	}, nil
}

func (b *batch) revokeLease(q *pb.LeaseRevokeRequest) (Outcome, error) {
	if err := b.access.WriteLease(LeaseID(q.ID)); err != nil {
		return refused(err)
	}
	l, ok := b.next.leases.Find(LeaseID(q.ID))
	if !ok {
		return refuse(fault.LeaseNotFound), nil
	}

	b.deleteLease(l.ID)

	o := Outcome{Events: b.seal(), Leases: []LeaseChange{{Lease: l, Gone: true}}}
	o.Response = &pb.LeaseRevokeResponse{Header: header(b.keys.Revision())}
	return o, nil
}

// expireLeases revokes leases, each at its own revision. It skips those that do not
// exist any more, also if another one has the same id by now.
func (b *batch) expireLeases(q *commandpb.LeaseExpireRequest) (Outcome, error) {
	var o Outcome
	from := len(b.events)
	for _, expired := range q.Leases {
		l, ok := b.next.leases.Find(LeaseID(expired.GetID()))
		if !ok || l.Since != expired.GetSince() {
			continue
		}
		b.deleteLease(l.ID)
		b.seal()
		o.Leases = append(o.Leases, LeaseChange{Lease: l, Gone: true})
	}
	o.Events = b.events[from:len(b.events):len(b.events)]
	return o, nil
}

// deleteLease deletes a lease and the keys that are attached to it.
func (b *batch) deleteLease(id LeaseID) {
	for key := range b.next.leases.Keys(id) {
		if note := b.keys.Delete(key); note != "" {
			b.next.deadlines = b.next.deadlines.Without(key, note)
		}
	}
	b.next.leases = b.next.leases.Delete(&b.rows, id)
}

// checkpointLeases stores the remaining TTL of leases, from which the next leader
// continues. It skips leases that do not exist any more.
func (b *batch) checkpointLeases(q *pb.LeaseCheckpointRequest) (Outcome, error) {
	var o Outcome
	for _, c := range q.Checkpoints {
		l, ok := b.next.leases.Find(LeaseID(c.GetID()))
		if !ok {
			continue
		}
		l.Remaining = min(max(0, c.GetRemaining_TTL()), l.Granted)
		b.next.leases = b.next.leases.Put(&b.rows, l)
		o.Leases = append(o.Leases, LeaseChange{Lease: l})
	}
	return o, nil
}
