package gate

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Probes is the member as health probes see it.
type Probes struct{ gate *Gate }

// Probes returns the member as health probes see it.
func (g *Gate) Probes() Probes { return Probes{g} }

// Status returns what this member knows of the cluster now.
func (p Probes) Status() memberinfo.Status { return p.gate.Status() }

// Alarms returns the alarms that concern this member.
func (p Probes) Alarms() []*pb.AlarmMember { return alarmsOf(p.gate.backend) }

// Read reads one key, to check that the member works. It does not wait for a long apply.
func (p Probes) Read(ctx context.Context, linear bool) error {
	ctx = WithPrincipal(ctx, state.Cluster)
	view, err := p.view(ctx, linear)
	if err == nil && linear { // liveness must not depend on the copy, which a restart would interrupt
		err = p.gate.Admission.CheckCopied()
	}
	if err == nil && linear && p.Status().Recovery != nil {
		err = fault.Recovering // the member has a quorum, but clients wait until the leader has raised the data format
	}
	if err == nil {
		_, err = p.gate.Reads.Range(ctx, view, &pb.RangeRequest{Key: []byte{0}, Limit: 1})
	}
	return err
}

// confirmer is a Backend that can confirm its contact with a quorum during a long apply.
type confirmer interface {
	Confirm(ctx context.Context) error
}

// view is Reads.View for a probe. Unlike UrgentView, it fails without a quorum.
func (p Probes) view(ctx context.Context, linear bool) (*state.View, error) {
	g := p.gate
	if c, ok := g.backend.(confirmer); ok && linear && !g.Admission.Recovering() {
		return g.Reads.viewAfter(ctx, c.Confirm(ctx))
	}
	return g.Reads.View(ctx, linear)
}
