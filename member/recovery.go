package member

import (
	"context"

	"github.com/kvorum/kvorum/replica"
)

// Recovered reports whether this member has applied everything that it may have served
// before it started, or has caught up if it is new.
func (m *Member) Recovered() bool { return m.replica.Status().Recovery == replica.Recovered }

// AwaitRecovery returns once this member serves clients, or with the error of ctx. That is when Recovered is true,
// and a new cluster has raised its format.
func (m *Member) AwaitRecovery(ctx context.Context) error {
	if err := m.awaitReplay(ctx); err != nil || m.firstRaise == nil {
		return err
	}
	select {
	case <-m.firstRaise:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// awaitReplay returns once Recovered is true, or with the error of ctx.
func (m *Member) awaitReplay(ctx context.Context) error {
	for s := m.replica.Status(); s.Recovery != replica.Recovered; s = m.replica.Status() {
		select {
		case <-s.RecoveryChanged():
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
