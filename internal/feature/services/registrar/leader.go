package registrar

import (
	"context"
	"os"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/feature/lock"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// eligible reports whether the instance may lead: it is registered, healthy and not drained.
func (a *Agent) eligible() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	inService := a.mu.status == services.Standby || a.mu.status == services.Passing
	return a.mu.failing == "" && !a.mu.stopping && inService
}

// awaitEligible waits until eligible returns want, and returns false if ctx ends first.
func (a *Agent) awaitEligible(ctx context.Context, want bool) bool {
	for a.eligible() != want {
		select {
		case <-a.reelect:
		case <-ctx.Done():
			return false
		}
	}
	return ctx.Err() == nil
}

// campaign takes part in the service's election while the instance is eligible, until ctx ends. If the instance still
// leads then, the caller must call resign.
func (a *Agent) campaign(ctx context.Context, r services.Registration) {
	for logged := ""; a.awaitEligible(ctx, true); {
		term, cancel := context.WithCancel(ctx)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			a.awaitEligible(term, false)
			cancel()
		}()
		held, err := lock.Hold(term, a.conn.Store, lock.Request{
			Name: services.ElectionName(r.Service), Value: r.ID, TTL: r.TTL, Wait: lock.Forever,
			Timeout: a.conn.Timeout,
			Client:  lock.Client{Host: r.Owner, PID: os.Getpid(), Command: "register " + r.Service},
		})
		if err == nil {
			a.update(func() { a.mu.held = held })
			select {
			case <-held.Lost():
				a.Logf("lost the leadership: %v", held.Err())
			case <-term.Done():
			}
		} else if term.Err() == nil {
			if !failover.Transient(err) && err.Error() != logged { // the heartbeat reports outages
				logged = err.Error()
				a.Logf("cannot take part in the election; retrying: %v", err)
			}
			pause.For(term, retryInterval)
		}
		cancel()
		<-ended
		if ctx.Err() == nil {
			a.resign(ctx)
		}
	}
}

// resign gives up the leadership, if the instance has it. That also deletes its endpoint.
func (a *Agent) resign(ctx context.Context) {
	var held *lock.Held
	a.update(func() { held, a.mu.held = a.mu.held, nil })
	if held != nil {
		ctx, cancel := context.WithTimeout(ctx, a.conn.Timeout)
		defer cancel()
		_ = held.Release(ctx) // otherwise its lease expires
	}
}
