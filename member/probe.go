package member

import "context"

// Confirm is the Barrier of a health probe: a quorum confirms the commit index, but a long apply is not awaited. A
// member that has not applied what was committed several seconds ago, or that has just started, waits for its apply
// loop. So a hung or lagging member still fails the probe.
func (m *Member) Confirm(ctx context.Context) error {
	if p := m.progress(); p.Settled == 0 || p.Applied < p.Settled {
		return m.Barrier(ctx)
	}
	_, err := m.replica.Lookahead(ctx)
	return err
}
