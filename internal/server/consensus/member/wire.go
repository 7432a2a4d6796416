package member

import (
	"cmp"
	"context"
	"runtime"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
	"github.com/kvorum/kvorum/internal/system/buildinfo"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// wire creates the parts of a member whose table is open, each after those that it depends on.
func wire(o Options, storage *storage) *Member {
	m := &Member{o: o, metrics: newMetrics(o.Metrics), storage: storage}
	m.node = node{
		id: o.ID, witness: o.Witness, log: o.Log, machine: storage.machine,
		tick: o.Replica.Tick, electionTimeout: o.Replica.Tick * time.Duration(cmp.Or(o.Replica.Core.ElectionTicks, 10)),
	}
	n := &m.node

	m.hold = &formatHold{changed: make(chan struct{}, 1)}
	m.hold.bootstraps.Store(o.Fresh && len(o.Genesis.Members) > 0)
	m.hold.set(o.HoldFormat)
	file := lineageFile(o.logOptions().WAL)
	file.FS = guardedFS{o.FS, storage.lost}
	m.identity = newIdentity(n, m.hold, file, o.ForceNew, storage.stopping.Done())
	m.expiry = newExpiry(n, &m.leadership, m, o.Metrics)

	m.wireData()
	m.wireCluster()
	return m
}

// wireData creates the parts that apply entries and look after the files.
func (m *Member) wireData() {
	o, n := &m.o, &m.node
	watchOptions := o.Watch
	watchOptions.View = m.machine.View
	watchOptions.PauseFactor = historyPauseFactor / float64(min(runtime.NumCPU(), runtime.GOMAXPROCS(0)))
	watchOptions.Metrics = o.Metrics
	m.hub = watch.New(watchOptions)

	budget := m.storage.budget
	received := receivedSnapshots{fs: o.FS}
	if o.Peers != nil {
		received.dir = o.Peers.Dir
	}
	m.applied = &applied{
		machine: m.machine, self: m.self(), witness: o.Witness, hub: m.hub, received: received,
		leases: m.expiry.leases, deadlines: m.expiry.deadlines, observeLineage: m.identity.observe,
		log: o.Log, metrics: &m.metrics, latency: o.Latency, tracer: o.Tracer, slow: o.SlowApply,
		membersChanged: make(chan struct{}, 1), compacted: make(chan struct{}, 1), flush: make(chan struct{}, 1),
		logGrew:    make(chan struct{}, 1),
		flushBytes: flushBytes, flushEntries: state.Index(o.FlushEntries),
		onSlow: func(took time.Duration, entries int) {
			m.metrics.slowApplies.Inc()
			o.Log.Warn("apply request took too long", "took", took, "expected-duration", o.SlowApply, "entries", entries)
		},
	}
	m.maintenance = &maintenance{
		node: n, applied: m.applied, budget: budget, metrics: &m.metrics,
		sweepBatch: o.SweepBatch, sweepRest: o.SweepRest,
	}
	m.disks = &disks{
		node: n, budget: budget, alarm: newDiskAlarm(n), logDir: o.Replica.Log.WAL.Dir, applied: m.applied,
		guards: func() bool { return !m.autopilot.Settings().Off }, adjustReserve: o.AdjustReserve,
		due: make(chan struct{}, 1), short: make(chan struct{}, 1),
	}
	m.disks.measure()
	m.applied.countApplied = m.disks.countApplied
	m.reclaimer = &reclaimer{node: n, disks: m.disks, defragment: m.maintenance.defragment}
	m.scrubber = &scrubber{
		node: n, disks: m.disks, waitSwept: m.maintenance.waitSwept, oldData: o.OldData,
		wanted: make(chan struct{}, 1), status: memberinfo.Scrub{State: memberinfo.ScrubIdle},
	}
	m.snapshots = &snapshots{node: n, received: received, noteSnapshot: m.applied.noteSnapshot, seconds: m.metrics.snapshotSeconds}
	m.checksums = checksums{n, m.metrics.hashSeconds}
	m.freshness = newFreshness(n, o.ReplicaStaleness, o.Metrics)
}

// wireCluster creates the parts that observe and change the cluster.
func (m *Member) wireCluster() {
	o, n := &m.o, &m.node
	m.transport = &transport{node: n, disks: m.disks}
	m.membership = &membership{
		node: n, forceNew: o.ForceNew, changed: m.applied.membersChanged, removalReported: make(chan struct{}, 1),
	}
	m.changes = changes{node: n, wasRemoved: m.membership.removed.Load}
	m.autopilot = leader.NewAutopilot(o.Metrics)
	m.autopilot.View, m.autopilot.Propose, m.autopilot.Log = n.view, n.propose, o.Log
	m.autopilot.Set(o.Autopilot)

	m.progress = newProgress(n, &m.applied.ownEntries, o.Metrics)
	m.facts = &facts{
		node: n, spare: o.Spare, priority: o.Priority, metrics: &m.metrics, syncSeconds: wal.SyncSeconds(o.Metrics),
		hub: m.hub, progress: m.progress, hold: m.hold, disks: m.disks,
		settings: m.autopilot.Settings, lost: m.storage.lost, restoring: m.applied.restoring,
	}
	m.snapshots.space = &snapshotSpace{node: n, disks: m.disks, facts: m.facts, rejected: make(chan int64, 1)}
	m.upgrades = newUpgrades(n, m.hold, m.facts)
	m.assessor = newAssessor(n, m.facts, o.Metrics)
	m.survey = survey{n, m.facts, m.assessor.works}
	m.handover = newHandover(m.survey, m.autopilot, m.expiry.checkpointLeases)
}

// openPeers creates the connections to other members. The replica must be open, because it provides the incarnation
// number.
func (m *Member) openPeers() (err error) {
	o := *m.o.Peers
	o.Cluster, o.ID, o.Incarnation = m.o.Cluster, m.o.ID, m.replica.Incarnation()
	o.Version = buildinfo.ServerVersion
	o.Deliver = m.transport.receive
	o.Unreachable = m.replica.ReportUnreachable
	o.ProcessEnded = m.replica.ReportEnded
	o.SnapshotSent = m.replica.ReportSnapshot
	o.WriteSnapshot = m.snapshots.write
	o.SnapshotReceived = m.snapshots.take
	o.AdmitSnapshotChunk = m.snapshots.space.admitChunk
	o.Leader = func() uint64 {
		if s := m.replica.Status(); s.LeaderActive {
			return s.Leader
		}
		return 0
	}
	o.RemovalReported = func() { wake.Up(m.membership.removalReported) }
	m.identity.identifyPeers(&o)
	o.Metrics, o.Logger = m.o.Metrics, m.o.Log
	m.peers, err = peer.New(o)
	if err != nil {
		return err
	}
	m.peers.ReceiveInto(m.snapshots.begin, !m.witness && m.o.State.Memory == nil)
	m.handleCalls()
	members := membershipOf(m.machine.View())
	if members.Index == 0 {
		for _, one := range m.o.Others {
			members.Members = append(members.Members, peer.Member{ID: uint64(one.ID), URLs: one.PeerURLs})
		}
	}
	m.peers.SetMembership(members)
	return nil
}

// handleCalls registers the methods that other members can call.
func (m *Member) handleCalls() {
	m.handle(callHasData, m.changes.handleHasData)
	m.handle(callDiskFull, m.disks.alarm.handleDiskFull)
	m.handle(callScrub, m.scrubber.handleScrub)
	m.handle(health.CallFacts, m.facts.handleFacts)
	m.handle(callChosen, func(context.Context, []byte) ([]byte, error) {
		m.autopilot.Chosen()
		return nil, nil
	})
	m.peers.Handle(callCaughtUp, m.changes.handleCaughtUp)
	m.peers.Handle(callReach, reachability{&m.node}.handleReach)
	m.peers.Handle(callChecksums, m.checksums.handleChecksums)
	m.peers.Handle(callFormat, m.upgrades.handleFormat)
	m.peers.Handle(callLineage, m.identity.handleLineage)
	m.peers.Handle(callRenew, m.expiry.renewals.handle)
	m.peers.Handle(callRemaining, m.expiry.remainders.handle)
	m.peers.Handle(callTableCopy, m.snapshots.handleTableCopy)
}
