package merge

import (
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/pace"
)

// A Pacer paces the idle clients of a proxy. The members see only one client in the proxy, and the proxy does not see their
// other clients. So the slower of both paces applies.
type Pacer struct {
	pace.Pacer
	members func() *heartbeatpb.Offer
}

// NewPacer returns a Pacer. members returns the pace that they have reported last, or nil.
func NewPacer(connections func() int64, members func() *heartbeatpb.Offer) *Pacer {
	return &Pacer{Pacer: pace.Pacer{Clients: connections}, members: members}
}

// Offer returns the current pace.
func (p *Pacer) Offer() *heartbeatpb.Offer {
	return &heartbeatpb.Offer{IntervalMs: max(p.Interval(), pace.IntervalOf(p.members())).Milliseconds()}
}
