package failover

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
)

type backgroundKey struct{}

// Background returns a context for gRPC calls that a client makes on its own, such as reports and reloads. All clients of a
// large fleet make them at the same time, so they are often slow. They then go to the member that has responded last, wait
// longer before it is probed, and are not sent while no member works; see heartbeat.Budget.Suspend.
func Background(ctx context.Context) context.Context {
	return context.WithValue(ctx, backgroundKey{}, true)
}

func isBackground(ctx context.Context) bool { return ctx.Value(backgroundKey{}) != nil }

// awaitResumption precedes each attempt of a call.
func (p *Pool) awaitResumption(ctx context.Context) {
	if resumed := p.budget.Suspension(); resumed != nil && isBackground(ctx) {
		select {
		case <-resumed:
		case <-ctx.Done():
		case <-p.ctx.Done():
		case <-time.After(heartbeat.DelayMax): // a standby cluster passes no probe, but serves reads
		}
	}
}

// passedLocked records that an endpoint has worked at some time.
func (p *Pool) passedLocked(e *Endpoint, at time.Time) {
	e.passed = at
	if p.budget.Suspension() != nil {
		p.budget.Resume(p.timingLocked().resumption)
	}
}

// Persist makes a small call whose failure would cause expensive ones, such as a reload. In a large fleet, it repeats that call
// after transient errors until ctx ends.
func Persist(ctx context.Context, budget *heartbeat.Budget, call func() error) error {
	var retry pause.Backoff
	for {
		err := call()
		if !Transient(err) || !budget.Clients().IsLarge() || !retry.Wait(ctx) || !budget.Wait(ctx, idleInterval) {
			return err
		}
	}
}
