package member

import (
	"context"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
)

// Recovered reports whether this member has applied everything that it may have served
// before it started, or has caught up if it is new, and has state.ServingFormat. After --force-new-cluster
// it also needs its new history ID, which it can no longer get once another member has joined.
func (m *Member) Recovered() bool {
	return m.replica.Status().Recovery == replica.Recovered && m.upgrades.hasServingFormat() && !m.identity.renewsLineage(m.View())
}

// AwaitRecovery returns once this member serves clients, or with the error of ctx. That is when it has replayed its
// log (see Recovered), and the state has state.ServingFormat.
func (m *Member) AwaitRecovery(ctx context.Context) error {
	if err := m.awaitReplay(ctx); err != nil {
		return err
	}
	return m.upgrades.awaitRaise(ctx)
}
