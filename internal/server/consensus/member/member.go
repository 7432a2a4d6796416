// Package member is one member of a cluster without its listeners for clients:
// the replica, the state, watches, the tasks of the leader, and the connections
// to other members. applied.go lists every effect of an applied entry.
package member

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// Member is one member of a cluster. Package api serves it as its Backend.
//
// It only wires parts together, starts and stops them, and delegates to them. Each part owns its state and its locks,
// and knows only node and the parts that it is given.
type Member struct {
	// All fields are immutable once the member runs.
	node
	o       Options
	metrics metrics

	// The data.
	applied     *applied
	hub         *watch.Hub
	storage     *storage
	maintenance *maintenance
	disks       *disks
	reclaimer   *reclaimer
	scrubber    *scrubber
	snapshots   *snapshots
	checksums   checksums
	freshness   *freshness
	rare        rareChanges

	// The member in its cluster.
	transport  *transport
	identity   *identity
	membership *membership
	changes    changes
	hold       *formatHold
	upgrades   *upgrades
	progress   *progress
	facts      *facts

	// The leader.
	leadership leader.Leadership
	expiry     *expiry
	assessor   *assessor
	survey     survey
	autopilot  *leader.Autopilot
	handover   *leader.Handover
	tasks      []leader.Task // added by AddLeaderTask before Run
}

// Run runs the member until ctx ends or something fails, and closes it. It
// returns ErrRemoved if the member was removed from its cluster.
func (m *Member) Run(ctx context.Context) error {
	if simhook.HoldsEarly(ctx) {
		m.hold.bootstraps.Store(false)
	}
	return m.storage.supervise(ctx, m.run, func() { m.hub.End(fault.Stopped) })
}

func (m *Member) run(ctx context.Context) error {
	if err := m.membership.checkDropped(ctx); err != nil {
		return errors.Join(err, m.Close())
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return m.replica.Run(ctx) })
	g.Go(func() error { return m.storage.Run(ctx, m.applied) })
	g.Go(func() error { m.storage.verifyTable(ctx); return nil })
	g.Go(func() error { return m.maintenance.sweep(ctx) })
	g.Go(func() error { return m.maintenance.flush(ctx) })
	g.Go(func() error { m.maintenance.ageHistory(ctx, m.autopilot.Settings); return nil })
	g.Go(func() error { m.maintenance.dropRecent(ctx, m.storage.recentAge); return nil })
	g.Go(func() error { m.scrubber.Run(ctx); return nil })
	g.Go(func() error { return m.membership.awaitRemoval(ctx) })
	go m.disks.Run(ctx) // not awaited, because it may hang in the file system
	g.Go(func() error { m.disks.alarm.Run(ctx); return nil })
	g.Go(func() error { m.reclaimer.Run(ctx); return nil })
	g.Go(func() error { m.snapshots.space.Run(ctx); return nil })
	g.Go(func() error {
		if m.awaitReplay(ctx) != nil { // the tasks need an up-to-date state
			return nil
		}
		return m.leadership.Run(ctx, m.leaderTasks()...)
	})
	g.Go(func() error { m.upgrades.Run(ctx); return nil })
	g.Go(func() error { m.progress.Run(ctx); return nil })
	g.Go(func() error { m.freshness.Run(ctx); return nil })
	g.Go(func() error { m.expiry.renewals.run(ctx); return nil })
	g.Go(func() error { m.expiry.remainders.run(ctx); return nil })
	if m.peers != nil {
		g.Go(func() error { return m.membership.updateMembership(ctx) })
		g.Go(func() error { return m.identity.Run(ctx) })
		g.Go(func() error { m.identity.announceHold(ctx); return nil })
		g.Go(func() error {
			m.membership.awaitForced(ctx)
			return m.peers.Run(ctx, m.o.PeerListener)
		})
	}
	err := m.storage.stopped(g.Wait(), m.snapshots.copies.close)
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
