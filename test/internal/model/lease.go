package model

import (
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// A lease is what clients have done with a granted lease, and seen of it. These rules define its lifetime:
//
//   - Unless it is revoked, it lasts for its TTL after the call of each successful grant or renewal.
//   - Once a client has seen its end, no later call finds it, and no later revision attaches a key to it.
type lease struct {
	id, seconds int64

	revocations []*Operation // all that were called: etcd's client repeats them, so even a refusal proves nothing
	regranted   bool         // another grant of its ID was called, so it may have several lifetimes
	renewed     time.Time    // the last call that may have extended it
	deadline    time.Time    // it cannot expire earlier

	found    *Operation // the latest call that has found it
	attached *Operation // the write with the highest revision that has needed it

	ended       time.Time // when a client first saw that it was gone; zero until then
	endRevision int64     // the lowest revision at which it is known to be gone, or 0
	evidence    string    // of ended
}

func (e *lease) ttl() time.Duration { return time.Duration(e.seconds) * time.Second }

func (l *Ledger) lease(id int64) *lease {
	if i := slices.IndexFunc(l.leases, func(e *lease) bool { return e.id == id }); i >= 0 {
		return l.leases[i]
	}
	return nil
}

func (e *lease) begin(o *Operation) {
	o.deadline = e.deadline
	switch o.request.(type) {
	case *pb.LeaseRevokeRequest:
		e.revocations = append(e.revocations, o)
	case *pb.LeaseGrantRequest:
		e.regranted, e.renewed = true, o.called
	case *pb.LeaseKeepAliveRequest:
		e.renewed = o.called
	}
}

func (e *lease) wasRevokedBy(t time.Time) bool {
	return len(e.revocations) > 0 && !e.revocations[0].called.After(t)
}

// noteTimes takes from a response what the model does not compute: the ID of a new lease, and the times.
func (l *Ledger) noteTimes(o *Operation) {
	e := o.lease
	switch r := o.result.Response.(type) {
	case *pb.LeaseGrantResponse:
		if o.request.(*pb.LeaseGrantRequest).ID != 0 {
			return
		}
		if r.ID == 0 || l.lease(r.ID) != nil {
			l.failf(ErrResponse, "%v, which is not a new ID", o)
		}
		e = &lease{id: r.ID, seconds: r.TTL, renewed: o.returned}
		l.leases, e.deadline, r.ID = append(l.leases, e), o.called.Add(e.ttl()), 0
	case *pb.LeaseKeepAliveResponse:
		if e != nil && r.TTL > 0 {
			e.renewed = o.returned
			if deadline := o.called.Add(e.ttl()); deadline.After(e.deadline) {
				e.deadline = deadline
			}
		}
	case *pb.LeaseTimeToLiveResponse:
		if e == nil {
			return
		}
		left, least := time.Duration(r.TTL+1)*time.Second, o.deadline.Sub(o.returned) // the response is rounded down
		if !o.superseded && (left < least && !e.wasRevokedBy(o.returned) || r.TTL > e.seconds) {
			l.failf(ErrResponse, "%v,\n\tbut the lease has a TTL of %v, of which at least %v remain", o, e.ttl(), least)
		}
		r.TTL = min(r.TTL, 0)
	}
}

// observe records that an operation has found its lease, or has not.
func (l *Ledger) observe(o *Operation, found bool) {
	e := o.lease
	_, onlyAsks := o.request.(*pb.LeaseTimeToLiveRequest)
	_, revokes := o.request.(*pb.LeaseRevokeRequest)
	if found && (e.found == nil || o.called.After(e.found.called)) {
		e.found = o
	}
	if found && o.result.Changed && (e.attached == nil || o.result.Revision > e.attached.result.Revision) {
		e.attached = o
	}
	switch {
	case found && revokes:
		e.end(o.returned, o.result.Revision, o.String())
	case !found && !onlyAsks: // a leader may report an expiry that it then fails to commit
		e.end(o.returned, 0, o.String())
	}
	l.checkLifetime(e)
}

// observeEnd records that the end of a lease has made a change.
func (l *Ledger) observeEnd(e *lease, m *mystery) {
	e.end(m.seen, m.revision, fmt.Sprintf("its keys were deleted at revision %d", m.revision))
	l.checkLifetime(e)
	if !e.wasRevokedBy(m.seen) {
		l.count("LeaseExpiry", "leader", 1)
	}
}

func (e *lease) end(seen time.Time, revision int64, evidence string) {
	if e.ended.IsZero() || seen.Before(e.ended) {
		e.ended, e.evidence = seen, evidence
	}
	if revision != 0 && (e.endRevision == 0 || revision < e.endRevision) {
		e.endRevision = revision
	}
}

func (l *Ledger) checkLifetime(e *lease) {
	switch {
	case e.ended.IsZero() || e.regranted:
	case e.ended.Before(e.deadline) && !e.wasRevokedBy(e.ended):
		l.failf(ErrResponse, "lease %d has ended %v too early: %s", e.id, e.deadline.Sub(e.ended), e.evidence)
	case e.found != nil && e.found.called.After(e.ended):
		l.failf(ErrResponse, "%v,\n\tbut the lease had ended: %s", e.found, e.evidence)
	case e.attached != nil && e.endRevision != 0 && e.attached.result.Revision > e.endRevision:
		l.failf(ErrResponse, "%v,\n\tbut the lease had ended at revision %d", e.attached, e.endRevision)
	}
}

// leaseEndedBy returns the lease whose expiry or revocation may have made a change, or nil.
func (l *Ledger) leaseEndedBy(m *mystery) *lease {
	e := l.lease(l.store.at(m.revision - 1)[string(m.events[0].Kv.Key)].GetLease())
	if e == nil {
		return nil
	}
	fits := func(a Access) bool {
		c := conditions{access: a, revision: m.revision - 1, leaseTTL: e.seconds}
		return equalEvents(l.store.execute(&pb.LeaseRevokeRequest{ID: e.id}, c).Events, m.events)
	}
	mayExpire := e.regranted || !m.seen.Before(e.deadline)
	if mayExpire && fits(Access{Root: true}) ||
		slices.ContainsFunc(e.revocations, func(o *Operation) bool { return !o.called.After(m.seen) && fits(o.client.Access) }) {
		return e
	}
	return nil
}

// CheckExpiry returns an error if a lease still has keys although its TTL ended more than a delay ago. Failures extend
// leases, so the cluster and the recording must have worked for longer than any TTL.
func (l *Ledger) CheckExpiry(delay time.Duration) error {
	return l.checkExpiry(func(ttl time.Duration) time.Duration { return ttl + delay })
}

// CheckExpiryAfterTransfer is CheckExpiry for a cluster whose leader may have transferred its leadership. That restarts a
// lease which has used at most half of its TTL.
func (l *Ledger) CheckExpiryAfterTransfer(delay time.Duration) error {
	return l.checkExpiry(func(ttl time.Duration) time.Duration { return ttl/2 + ttl + delay })
}

func (l *Ledger) checkExpiry(lifetime func(ttl time.Duration) time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, kv := range l.store.at(l.recorded) {
		if e := l.lease(kv.Lease); e != nil && !l.closed && time.Since(e.renewed) > lifetime(e.ttl()) {
			return fmt.Errorf("%w: lease %d with a TTL of %v still has the key %s, %v after its last renewal",
				ErrResponse, e.id, e.ttl(), kv.Key, time.Since(e.renewed))
		}
	}
	return nil
}
