package peer

import (
	"context"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// A hello names the history of its sender and its run. Package lineage has the rules by which they are compared.

// Run is one start of a member.
type Run struct {
	Incarnation uint64 // counts the starts of its data directory
	Token       uint64 // random; 0 for versions that have none
}

// Foreigner is an authenticated caller with a different history ID that considers this member part
// of its cluster.
type Foreigner struct {
	ID        uint64
	URLs      []string
	HasLeader bool // its cluster is working
}

// cloneTimeout is how long a hello waits while the member's address is probed.
const cloneTimeout = time.Second

// checkIdentity returns why the sender of a hello is not the member that it claims to be, or nil.
func (p *Peers) checkIdentity(h *hello) *Refused {
	own, recorded := p.o.Lineage(), p.o.RecordedRun(h.from)
	switch own.Check(h.lineage, h.run(), lineage.Run(recorded)) {
	case lineage.WrongHistory:
		return &Refused{WrongHistory, fmt.Sprintf("%s has %s, %s has %s", hex(h.from), describe(h.lineage),
			hex(p.o.ID), describe(own))}
	case lineage.Outdated:
		return &Refused{Outdated, fmt.Sprintf("this is start %d of the data directory of %s, but the cluster has "+
			"seen another start %d", h.incarnation, hex(h.from), recorded.Incarnation)}
	}
	return nil
}

func describe(l lineage.Lineage) string {
	if l.ID.IsZero() {
		return "restored data"
	}
	return "history " + l.ID.String()
}

// checkResponder is checkIdentity for a member that this one has dialed.
func (p *Peers) checkResponder(response *hello) error {
	r := p.checkIdentity(response)
	if r == nil {
		return nil
	}
	if r.Reason == Outdated {
		if r.Reason = OutdatedMember; response.hasLeader {
			return outdatedCluster{r}
		}
	}
	return r
}

// outdatedCluster is the error for a dialed member whose data was emptied or rolled back, but which has a leader, so
// its cluster has accepted that data.
type outdatedCluster struct{ *Refused }

func (e outdatedCluster) Unwrap() error { return e.Refused }

// checkCaller is checkIdentity for a member that has dialed this one.
func (p *Peers) checkCaller(raw net.Conn, h *hello) *Refused {
	r := p.checkIdentity(h)
	m := (*p.members.Load())[h.from]
	wrongHistory := r != nil && r.Reason == WrongHistory
	unknownCaller := m == nil || m.provisionalSince() > 0
	if wrongHistory && unknownCaller && p.o.Authenticated(raw) {
		p.o.ForeignerCalled(Foreigner{h.from, h.addresses, h.hasLeader})
	}
	return r
}

// checkClone rejects a caller if another run of the same member is connected and responds at the member's address.
// confirmed reports that the caller responds there.
func (p *Peers) checkClone(ctx context.Context, raw net.Conn, h *hello) (confirmed bool, _ *Refused) {
	m := (*p.members.Load())[h.from]
	if m == nil {
		return false, nil
	}
	var connected []lineage.Run
	p.eachConnection(m.id, func(h *hello, _ net.Conn) { connected = append(connected, h.run()) })
	confirmed, rejection := lineage.CheckClone(h.run(), connected, func() (lineage.Run, bool) {
		ctx, cancel := context.WithTimeout(ctx, min(cloneTimeout, p.o.DialTimeout/2))
		defer cancel()
		probe, response, _, err := p.dialFirst(ctx, p.targets(m.addresses()), p.hello(None, h.from))
		if err != nil {
			return lineage.Run{}, false
		}
		probe.Close()
		return response.run(), true
	})
	if rejection == 0 {
		return confirmed, nil
	}
	return false, &Refused{Duplicate, fmt.Sprintf("member %s runs at %s, and the copy calls from %s", hex(h.from),
		strings.Join(m.addresses(), ","), raw.RemoteAddr())}
}

// eachConnection calls visit with each open connection to a member, and the hello that the member has sent on it.
func (p *Peers) eachConnection(id uint64, visit func(*hello, net.Conn)) {
	a := p.acceptor
	a.mu.Lock()
	for key, in := range a.mu.slots {
		if key.id == id && in.ended.Load() == 0 {
			visit(in.hello, in.raw)
		}
	}
	a.mu.Unlock()
	if m := (*p.members.Load())[id]; m != nil {
		for _, s := range m.senders {
			s.mu.Lock()
			if c := s.mu.conn; c != nil {
				visit(c.hello, c.raw)
			}
			s.mu.Unlock()
		}
	}
}

// CheckIdentities closes the connections that would be rejected now. It must be called when the results of
// Options.Lineage or Options.RecordedRun have changed.
func (p *Peers) CheckIdentities() {
	for id := range *p.members.Load() {
		p.eachConnection(id, func(h *hello, raw net.Conn) {
			if p.checkIdentity(h) != nil {
				raw.Close()
			}
		})
	}
}

// Rejections returns the members that reject this one as WrongHistory, Outdated or Duplicate, by their IDs. It
// includes those that this one rejects as OutdatedMember although they have a leader.
func (p *Peers) Rejections() (all map[uint64]*Refused) {
	for id, m := range *p.members.Load() {
		m.mu.Lock()
		r := m.mu.rejection
		m.mu.Unlock()
		if r == nil {
			continue
		}
		if all == nil {
			all = map[uint64]*Refused{}
		}
		all[id] = r
	}
	return all
}
