// Package member is one member of a cluster without its listeners for clients:
// the replica, the state, watches, the tasks of the leader, and the connections
// to other members. applied.go lists every effect of an applied entry.
package member

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/rules/health"
	"github.com/kvorum/kvorum/internal/rules/successor"
	"github.com/kvorum/kvorum/leader"
	"github.com/kvorum/kvorum/metric"
	"github.com/kvorum/kvorum/peer"
	"github.com/kvorum/kvorum/replica"
	"github.com/kvorum/kvorum/state"
	"github.com/kvorum/kvorum/watch"
)

// Member is one member of a cluster. Package api serves it as its Backend.
type Member struct {
	// Immutable after Open.
	o                    Options
	metrics              metrics
	machine              *state.Machine
	replica              *replica.Replica[state.Outcome]
	applied              *applied
	leadership           leader.Leadership
	hub                  *watch.Hub
	leases               *leader.Leases
	deadlines            *leader.Deadlines
	renewals, remainders *leaseBatcher
	peers                *peer.Peers   // nil: no other members
	removalReported      chan struct{} // capacity 1: another member says that this one was removed
	received             receivedSnapshots
	swept                *notifier
	tableFailed          tableFailure
	storage              *storage
	scrubber             *scrubber
	autopilot            *leader.Autopilot
	syncSeconds          *metric.Histogram   // of the log
	describe             func(*health.Facts) // see Describe; nil: nothing to add
	tasks                []leader.Task       // in addition to those of this package
	holdFormat           atomic.Bool         // see SetHoldFormat
	firstRaise           chan struct{}       // closed when awaitFirstRaise has returned; nil if there is no raise to wait for
	identity             identity            // see history.go
	diskFull             atomic.Bool         // almost: see watchDisks

	candidates atomic.Pointer[[]successor.Candidate] // the voters, as this member last saw them while leading

	traffic struct{ sent, received atomic.Uint64 } // MsgApp messages
	rare    rareChanges
	health  healthState
	fresh   freshness
}

// Run runs the member until ctx ends or something fails, and closes it. It
// returns ErrRemoved if the member was removed from its cluster.
func (m *Member) Run(ctx context.Context) error { return m.supervise(ctx) }

func (m *Member) run(ctx context.Context) error {
	if err := m.checkDropped(ctx); err != nil {
		return errors.Join(err, m.Close())
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return m.replica.Run(ctx) })
	g.Go(func() error { return m.watchStorage(ctx) })
	g.Go(func() error { m.verifyTable(ctx); return nil })
	g.Go(func() error { return m.sweep(ctx) })
	g.Go(func() error { return m.flush(ctx) })
	g.Go(func() error { m.runScrubs(ctx); return nil })
	g.Go(func() error { return m.awaitRemoval(ctx) })
	go m.watchDisks(ctx) // which may hang with its file system
	g.Go(func() error {
		if m.awaitReplay(ctx) != nil { // the tasks decide by the state
			return nil
		}
		return m.leadership.Run(ctx, m.leaderTasks()...)
	})
	g.Go(func() error { m.awaitFirstRaise(ctx); return nil })
	g.Go(func() error { m.trackProgress(ctx); return nil })
	g.Go(func() error { m.confirmFreshness(ctx); return nil })
	g.Go(func() error { m.renewals.run(ctx); return nil })
	g.Go(func() error { m.remainders.run(ctx); return nil })
	if m.peers != nil {
		g.Go(func() error { return m.updateMembership(ctx) })
		g.Go(func() error { return m.watchIdentity(ctx) })
		g.Go(func() error { m.announceHold(ctx); return nil })
		g.Go(func() error {
			m.awaitForced(ctx)
			return m.peers.Run(ctx, m.o.PeerListener)
		})
	}
	err := m.stopped(g.Wait())
	removed := errors.Is(err, ErrRemoved)
	if err == nil || removed {
		err = m.machine.Flush() // so that the next start has nothing to replay
	}
	if err = errors.Join(err, m.machine.Close()); err == nil && removed {
		return ErrRemoved
	}
	return err
}

// Close closes a member on which Run was not called.
func (m *Member) Close() error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return m.Run(ctx)
}

// Writing reports whether writes wait for a result that the cluster can provide.
func (m *Member) Writing() bool { return m.replica.Status().Leader != 0 && m.replica.Pending() > 0 }

func (m *Member) slowApply(took time.Duration, entries int) {
	m.metrics.slowApplies.Inc()
	m.o.Log.Warn("apply request took too long", "took", took, "expected-duration", m.o.SlowApply, "entries", entries)
}
