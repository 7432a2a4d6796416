//go:build process

package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
)

const cluster state.ClusterID = 0xc1

// member is a machine with a disk and, unless it is down, a process.
type member struct {
	w        *world
	id       uint64
	initial  bool
	witness  bool // it has a vote and the log, but no data
	disk     *disk
	table    *state.Memory // unless it uses Pebble
	engine   engine
	ran      bool // it has run before
	diskLost bool // the member cannot start any more
	removed  bool // from the cluster, and it has noticed

	rate       int           // percent of the time between ticks
	elapsed    time.Duration // on its clock when the rate was set
	since      time.Duration // when the rate was set
	writeExtra time.Duration // additional duration of each write
	syncs      leader.Syncs  // of the log
	priority   int           // to lead

	// Belongs to the process.
	up            bool
	run           int // number of the process
	paused        bool
	deferred      []func() // events during a pause
	state         *state.Machine
	hub           *watch.Hub
	leases        *leader.Leases
	deadlines     *leader.Deadlines
	leadership    *leader.Leadership
	handover      *leader.Handover
	leadingTerm   state.Term // 0: it does not lead
	leaderTask    leaderTask
	ctx           context.Context // ends with the process
	cancel        context.CancelFunc
	coroutines    []*coroutine
	running       *coroutine
	r             *replica.Replica[state.Outcome]
	step          *replica.Stepper[state.Outcome]
	busy          struct{ deciding, appending, applying, flushing, sweeping bool }
	ops           []*op
	leader        uint64      // last known
	sent          uint64      // newest entry sent to other members
	opened        state.Index // index of the state when the process started
	snapshotIndex uint64      // index of the newest snapshot passed to raft
	known         struct {    // cache of its members
		view    *state.View
		text    string
		removed []uint64

		users    *state.View // with its users
		accounts *accounts
	}
	membership      *state.View // as known to the network
	membershipDelay int         // ticks since it is out of date

	// Promised to other members, by any process.
	votes       map[uint64]uint64 // by term
	promised    uint64            // term
	ledTerm     uint64            // the last term in which it has led
	ledRun      int               // and the process that did
	served      served
	crashed     bool // the last process did not stop in order
	failRestore bool // the next Restore fails
}

func (w *world) addMember(id uint64, initial bool) *member {
	m := &member{
		w: w, id: id, initial: initial, witness: w.oracle.model.isWitness(id), rate: 100,
		disk:   newDisk(rand.New(rand.NewPCG(w.seed, 1000+id)), w.tear, w.mark),
		table:  state.NewMemory(),
		engine: engine{disk: w.newEngineDisk(id)},
		votes:  map[uint64]uint64{},
	}
	w.members = append(w.members, m)
	return m
}

func (w *world) member(id uint64) *member {
	for _, m := range w.members {
		if m.id == id {
			return m
		}
	}
	return nil
}

// present returns the members that can run.
func (w *world) present() []*member {
	return slices.DeleteFunc(slices.Clone(w.members), func(m *member) bool { return m.diskLost || m.removed })
}

func (m *member) String() string { return fmt.Sprintf("member %d", m.id) }

func (m *member) describe() string {
	if !m.up {
		return fmt.Sprintf("%v is down", m)
	}
	v := m.state.View()
	return fmt.Sprintf("%v: %+v; state at index %d, revision %d", m, *m.r.Status(), v.Index, v.Revision)
}

// start starts the process. If that fails because of the disk, it is retried.
func (m *member) start() {
	switch {
	case m.up || m.diskLost || m.removed:
		return
	case !m.ran && m.w.oracle.removed(m.id):
		m.removed = true // it can no longer join
		return
	}
	if err := m.open(); err != nil {
		m.w.note("start fails", m.id, 0, 0)
		if errors.Is(err, errReplace) {
			m.end(false)
			m.diskLost = true
			return
		}
		if errors.Is(err, errEngineDamaged) {
			m.end(false)
			m.w.after(m.w.tick, m.repair)
			return
		}
		if m.disk.full || errors.Is(err, errDisk) {
			m.w.mark("start failed")
			m.end(false)
			m.w.after(time.Second, m.start)
			return
		}
		m.w.fail("%v does not start: %v", m, err)
	}
}

func (m *member) open() error {
	w := m.w
	var err error
	m.run++
	if err := m.openState(); err != nil {
		return err
	}
	if index, _ := m.state.Applied(); index == 0 && m.initial && !m.ran {
		if err := m.state.Bootstrap(w.oracle.genesis); err != nil {
			return err
		}
	}
	m.served = served{index: m.served.index, lostPower: m.served.lostPower}
	if !m.ran {
		m.served.atJoin = w.floor
	}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.leadership, m.leadingTerm, m.leaderTask = &leader.Leadership{}, 0, leaderTask{}
	m.leases = leader.NewLeases(leader.LeaseOptions{
		Grace: w.election(), Checkpoint: w.checkpoint, Batch: w.expiryBatch, Clock: leaderCluster{m},
		Lookahead: leaderCluster{m}.lookahead,
	}, m.leadership, leaderCluster{m})
	m.deadlines = leader.NewDeadlines(leader.DeadlineOptions{Batch: w.expiryBatch, Clock: leaderCluster{m}}, leaderCluster{m})
	m.handover = m.newHandover()
	v := m.state.View()
	m.opened, m.membership = v.Index, v
	m.membershipDelay = 0
	m.hub = watch.New(watch.Options{View: m.state.View, RecentBytes: int64(w.recentBytes)})
	o := replica.Options[state.Outcome]{
		ID:                m.id,
		Log:               m.logOptions(),
		Core:              replica.CoreOptions{ElectionTicks: w.electionTicks, Witness: m.witness, Traits: m.handover.Traits},
		CampaignEarly:     w.seed%2 == 0,
		Tick:              w.tick,
		Transport:         m,
		Accepted:          func(o state.Outcome) bool { return o.Refusal == nil },
		LeadershipChanged: m.setLeadership,
		Connected:         func(id uint64) bool { return !w.network.cut[link{m.id, id}] },
	}
	if m.witness {
		o.Log.KeepOnDisk, o.Log.KeepBytes = w.keepOnDisk, w.keepBytes
	}
	if w.small {
		o.Core.MessageBytes, o.Core.Inflight, o.Core.ApplyBytes = 256, 4, 512
		o.BatchBytes = 100
	}
	if m.usesPebble() {
		o.Log.Verified = m.activate
	}
	m.disk.planned = ""
	provable := m.disk.syncsToProof == 0
	m.r, err = replica.Open(machine{m}, o)
	if m.judgeLie(err, provable) {
		return errReplace
	}
	if errors.Is(err, replica.ErrLogGap) {
		return m.engineDamaged(err)
	}
	if err != nil {
		return err
	}
	m.step = m.r.Stepper()
	m.up, m.paused, m.deferred = true, false, nil
	m.busy = struct{ deciding, appending, applying, flushing, sweeping bool }{}
	m.leader, m.sent = 0, 0
	s := m.r.Status()
	w.note("start", m.id, s.Term, s.Applied)
	if s.Term < m.promised {
		w.fail("%v starts in term %d, but has campaigned, voted, led or acknowledged in term %d", m, s.Term, m.promised)
	}
	if m.crashed && m.ran {
		w.mark("restarted after a crash")
	}
	m.ran = true
	m.ticking()
	m.scheduleRound()
	m.sweep()
	m.reconnect()
	m.verifyLater()
	if w.follower != nil {
		w.follower.start(m)
	}
	return nil
}

func (m *member) logOptions() replica.LogOptions {
	return replica.LogOptions{
		WAL: wal.Options{
			FS: m.disk, Dir: "/log", Identity: [16]byte{0: 1, 15: byte(m.id)}, SegmentBytes: 8 << 10,
			Salt: m.disk.rng.Uint64,
		},
		Fresh:        !m.ran,
		KeepEntries:  m.w.keepEntries,
		AwaitedBytes: 16 << 10, // members also need a second snapshot
	}
}

// end ends the process. Parts of the unflushed table may survive, because the
// engine also writes by itself.
func (m *member) end(power bool) {
	w := m.w
	if m.up {
		if s := m.r.Status(); s.Role == replica.Leader && m.sent > s.Commit {
			w.mark("leader ended between append and commit")
		}
	}
	for _, o := range m.ops {
		o.abandon()
	}
	m.ops = nil
	if m.cancel != nil {
		m.endCoroutines()
	}
	m.up, m.paused, m.deferred = false, false, nil
	m.run++
	m.r, m.step = nil, nil
	if m.usesPebble() {
		m.closeEngine(power)
	} else if m.state != nil {
		before := m.table.Unflushed()
		kept := 0
		if before > 0 && w.disks.IntN(2) == 0 {
			kept = w.disks.IntN(before + 1)
		}
		if kept < before {
			w.mark("table lost unflushed entries")
		}
		m.table = m.table.Crash(kept)
		m.state = nil
	}
	m.served.lostPower = m.served.lostPower || power || m.disk.failed
	if power {
		m.disk.losePower()
	} else {
		m.disk.endProcess()
	}
	m.crashed, m.failRestore = true, false
}

// stop shuts the process down.
func (m *member) stop() {
	w := m.w
	w.note("stop", m.id, 0, 0)
	if err := m.step.Stop(); err != nil {
		if m.disk.full || errors.Is(err, errDisk) {
			m.end(false)
			return
		}
		w.fail("%v: stop: %v", m, err)
	}
	m.poll()
	m.end(false)
	m.crashed = false
}

// later calls do after d, unless the process has ended by then. During a pause it
// is deferred.
func (m *member) later(d time.Duration, do func()) {
	run := m.run
	var fire func()
	fire = func() {
		switch {
		case m.run != run:
		case m.paused:
			m.deferred = append(m.deferred, fire)
		default:
			do()
		}
	}
	m.w.after(d, fire)
}

func (m *member) resume() {
	m.paused = false
	frozen := m.deferred
	m.deferred = nil
	for _, do := range frozen {
		m.w.after(time.Duration(m.w.schedule.IntN(1000))*time.Microsecond, do)
	}
}

func (m *member) ticking() {
	period := m.w.tick * time.Duration(m.rate) / 100
	m.later(period, func() {
		m.ticking()
		m.tick(1)
	})
}

func (m *member) tick(n int) {
	for range n {
		if m.served.leaderless++; m.r.Status().Leader != 0 {
			m.served.leaderless = 0
		}
		m.step.Tick()
		m.observeRecovery()
	}
	m.dropRecent()
	m.observeStatus()
	m.scheduleLoops()
	m.updateMembership()
	m.stopIfRemoved()
}

// dropRecent does what maintenance.dropRecent does in package member, with the age 0. Only every second run of a member
// does so, so that full caches are tested too.
func (m *member) dropRecent() {
	if m.run%2 == 0 {
		view := m.state.View()
		m.r.DropRecent(uint64(view.Index))
		m.state.DropRecent(view.Revision)
		m.hub.DropRecent(view.Revision)
	}
}

// updateMembership does what membership.updateMembership does in package member: the
// network receives a change of the members when it is durable, and not while a
// removed member leads.
func (m *member) updateMembership() {
	v := m.state.View()
	if v.SameMembers(m.membership) || m.busy.flushing {
		return
	}
	m.membershipDelay++
	const handoverTimeouts = 5
	if leader := m.r.Status().Leader; leader != 0 && v.Removed(state.MemberID(leader)) && m.membershipDelay <= handoverTimeouts*m.w.electionTicks {
		return
	}
	m.busy.flushing = true
	m.later(m.w.write*4+m.writeExtra, func() {
		m.flushed()
		m.membership, m.membershipDelay = v, 0
	})
}

// stopIfRemoved stops the process when the removal of the member is confirmed.
func (m *member) stopIfRemoved() {
	if m.r.Status().RemovalConfirmed(m.saysRemoved) {
		m.w.mark("removed member stopped")
		m.stop()
		m.removed = true
	}
}

// saysRemoved reports whether another member can be reached and says that this
// one was removed.
func (m *member) saysRemoved(from uint64) bool {
	o := m.w.member(from)
	return o != nil && o.up && !o.paused && o.membership.Removed(state.MemberID(m.id)) &&
		!m.w.network.cut[link{m.id, from}] && !m.w.network.cut[link{from, m.id}]
}

// canConfirmRemoval reports whether this member, which was removed, can notice
// that. It cannot if most of the voters that it knows were removed too.
func (m *member) canConfirmRemoval() bool {
	return !m.up || m.r.Status().RemovalConfirmed(func(id uint64) bool { return m.w.oracle.voter(id) || m.w.oracle.learner(id) })
}

// scheduleRound schedules a round of the raft loop.
func (m *member) scheduleRound() {
	if m.busy.deciding {
		return
	}
	m.busy.deciding = true
	m.later(time.Duration(m.w.schedule.IntN(200))*time.Microsecond, func() {
		m.busy.deciding = false
		m.step.Round()
		m.observeStatus()
		m.scheduleLoops()
	})
}

// observeStatus checks the status after a round of the raft loop.
func (m *member) observeStatus() {
	w := m.w
	s := m.r.Status()
	w.oracle.checkVoters(m, s)
	if s.Ahead {
		w.fail("%v is ahead of its leader, although no quorum has lost its data", m)
	}
	if s.LostLog && w.nemesis.lying {
		w.fail("%v runs without entries that it has acknowledged", m)
	}
	m.observeRecovery()
	if s.Role == replica.Leader {
		if s.Term == m.ledTerm && m.run != m.ledRun {
			w.fail("%v leads in term %d again after a restart", m, s.Term)
		}
		m.ledTerm, m.ledRun = s.Term, m.run
		if other, known := w.leaders[s.Term]; known && other != m.id {
			w.fail("members %d and %d both lead in term %d", other, m.id, s.Term)
		} else if !known {
			w.leaders[s.Term] = m.id
			m.observeWitnessLeads(s)
			w.note("leads", m.id, s.Term, s.Commit)
		}
	}
	if s.Leader != m.leader {
		if m.leader != 0 || s.Leader != 0 {
			for _, o := range m.ops {
				if o.kind == opRange {
					w.mark("leader changed under a read")
					break
				}
			}
		}
		m.leader = s.Leader
	}
	m.poll()
}

// scheduleLoops schedules the other two loops if they have work.
func (m *member) scheduleLoops() {
	w := m.w
	appends, applies := m.step.Queued()
	if appends && !m.busy.appending {
		m.busy.appending = true
		m.step.BeginAppend()
		took := w.write/2 + time.Duration(w.disks.Int64N(int64(w.write))) + m.writeExtra
		m.later(took, func() {
			if took > w.tick*time.Duration(w.electionTicks) {
				w.mark("write slower than an election")
			}
			m.busy.appending = false
			m.syncs = leader.Syncs{Count: m.syncs.Count + 1, Seconds: m.syncs.Seconds + took.Seconds()}
			m.finishLoop(m.step.Append())
		})
	}
	if applies && !m.busy.applying {
		m.busy.applying = true
		m.later(time.Duration(w.schedule.IntN(500))*time.Microsecond, func() {
			m.busy.applying = false
			m.finishLoop(m.step.Apply())
		})
	}
}

// finishLoop is called after a round of one of these loops.
func (m *member) finishLoop(_ bool, err error) {
	if err != nil {
		m.failed(err)
		return
	}
	m.poll()
	m.scheduleRound()
}

// failed ends the process after a failure of its disk.
func (m *member) failed(err error) {
	w := m.w
	if !m.disk.failed && !m.failRestore {
		m.readFailed("apply or restore", err)
		m.restartDamaged()
		return
	}
	w.note("disk fails", m.id, 0, 0)
	if m.disk.unsynced {
		w.mark("sync failed")
	} else if m.failRestore {
		w.mark("restore failed")
	} else if m.disk.full {
		w.mark("disk full")
	} else {
		w.mark("write failed")
	}
	m.end(w.disks.IntN(2) == 0)
	w.after(time.Duration(w.disks.IntN(3000))*time.Millisecond, m.start)
}

// poll finishes operations that have an outcome.
func (m *member) poll() {
	n := 0
	for _, o := range m.ops {
		if !o.poll() {
			m.ops[n] = o
			n++
		}
	}
	clear(m.ops[n:])
	m.ops = m.ops[:n]
	m.resumeCoroutines()
}

// Send implements replica.Transport.
func (m *member) Send(messages []*pb.Message) {
	w := m.w
	for _, msg := range messages {
		w.nemesis.sent(m, msg)
		switch msg.GetType() {
		case pb.MsgVoteResp:
			if !msg.GetReject() {
				if other, known := m.votes[msg.GetTerm()]; known && other != msg.GetTo() {
					w.fail("%v votes for %d and %d in term %d", m, other, msg.GetTo(), msg.GetTerm())
				}
				m.votes[msg.GetTerm()] = msg.GetTo()
			}
			m.promised = max(m.promised, msg.GetTerm())
		case pb.MsgAppResp, pb.MsgVote, pb.MsgHeartbeat:
			m.promised = max(m.promised, msg.GetTerm())
		case pb.MsgApp:
			m.promised = max(m.promised, msg.GetTerm())
			if n := len(msg.Entries); n > 0 {
				m.sent = max(m.sent, msg.Entries[n-1].GetIndex())
			}
		case pb.MsgTimeoutNow:
			if w.member(msg.GetTo()).witness {
				w.fail("%v hands leadership to a witness", m)
			}
		case pb.MsgSnap:
			w.network.sendSnapshot(m, msg)
			continue
		}
		w.network.send(m, msg)
	}
}

// flush makes the table durable if enough entries are not.
func (m *member) flush() {
	index, durable := m.state.Applied()
	entries := m.w.flushEntries
	if m.usesPebble() { // Its flushes are slow, but must precede a full memtable.
		entries = min(max(entries, 15), 50)
	}
	if m.busy.flushing || index-durable < state.Index(entries) {
		return
	}
	m.busy.flushing = true
	m.later(m.w.write*4+m.writeExtra, func() {
		m.flushed()
		m.scheduleRound()
	})
}

func (m *member) flushed() {
	m.busy.flushing = false
	if err := m.state.Flush(); err != nil {
		m.engineFailed("flush", err)
	} else if m.usesPebble() {
		m.compactSometimes()
	}
}

// sweep removes superseded versions in small steps.
func (m *member) sweep() {
	if m.busy.sweeping {
		return
	}
	m.busy.sweeping = true
	var next func()
	next = func() {
		more, err := m.state.Sweep(3)
		if err != nil {
			m.engineFailed("sweep", err)
		}
		if more {
			m.later(time.Duration(1+m.w.schedule.IntN(50))*time.Millisecond, next)
			return
		}
		m.busy.sweeping = false
	}
	m.later(time.Duration(m.w.schedule.IntN(100))*time.Millisecond, next)
}

// machine is the replica.Machine of a member.
type machine struct{ m *member }

func (a machine) Apply(entries []replica.Entry) ([]state.Outcome, error) {
	m := a.m
	before := m.state.View()
	var batch []state.Entry
	for _, e := range entries {
		commands := make([][]byte, len(e.Commands))
		for i, c := range e.Commands {
			commands[i] = c[numberBytes:]
		}
		batch = append(batch, state.Entry{
			Index: state.Index(e.Index), Term: state.Term(e.Term),
			Commands: commands, Configuration: e.Configuration, NeedsOutcomes: e.NeedsResults,
		})
	}
	outcomes, err := m.state.Apply(batch)
	if err != nil {
		return nil, err
	}
	v := m.state.View()
	if v.Index != before.Index+state.Index(len(entries)) || v.Revision < before.Revision || v.Compacted < before.Compacted {
		m.w.fail("%v: the view changed from index %d, revision %d, to %d, %d", m, before.Index, before.Revision, v.Index, v.Revision)
	}
	if m.witness {
		m.w.oracle.observeWitness(m, entries)
		m.flush()
		return outcomes, nil
	}
	if !v.SameUsers(before) {
		m.hub.Recheck()
	}
	m.hub.Publish(outcomes, v.Revision)
	m.leases.Observe(outcomes)
	m.deadlines.Observe(before, v)
	m.w.oracle.applied(m, entries, outcomes)
	m.w.observeRights(m, before)
	m.flush()
	if v.Compacted != before.Compacted {
		m.sweep()
	}
	return outcomes, nil
}

func (a machine) Applied() (applied, durable uint64) {
	i, d := a.m.state.Applied()
	return uint64(i), uint64(d)
}

func (a machine) Configuration() []byte { return a.m.state.View().Configuration }

func (a machine) Restore(at replica.Mark) error {
	m := a.m
	m.w.note("restore", m.id, at.Index, at.Term)
	if m.failRestore {
		return errDisk
	}
	before := m.state.View()
	if err := m.restoreReceived(at.Index, at.Term); err != nil {
		return err
	}
	if !m.state.View().SameUsers(before) {
		m.hub.Recheck()
	}
	m.hub.Restore(m.state.View().Revision)
	m.w.oracle.checkView(m)
	m.w.observeRights(m, before)
	m.w.mark("snapshot installed")
	if m.opened > 1 {
		m.w.mark("snapshot for a member that was behind")
	}
	if !m.up {
		m.w.mark("snapshot installed at the start")
	}
	m.sweep()
	return nil
}

// snapshot returns a snapshot of the current state and the message that announces
// it, or nil if the storage engine is damaged.
func (m *member) snapshot(msg *pb.Message) (*pb.Message, []byte) {
	var b bytes.Buffer
	v := m.state.View()
	index, err := m.writeSnapshot(&b, msg.GetTo())
	if err != nil {
		m.readFailed("snapshot", err)
		return nil, nil
	}
	if index != v.Index {
		m.w.fail("%v: snapshot of index %d at %d", m, index, v.Index)
	}
	members := &pb.ConfState{}
	if err := proto.Unmarshal(v.Configuration, members); err != nil {
		m.w.fail("%v: membership: %v", m, err)
	}
	if uint64(index) < msg.GetSnapshot().GetMetadata().GetIndex() {
		m.w.fail("%v: the state is at %d, but raft wants to send %d", m, index, msg.GetSnapshot().GetMetadata().GetIndex())
	}
	msg = proto.Clone(msg).(*pb.Message)
	msg.Snapshot = &pb.Snapshot{Metadata: &pb.SnapshotMetadata{
		Index: proto.Uint64(uint64(index)), Term: proto.Uint64(uint64(v.Term)), ConfState: members,
	}}
	return msg, b.Bytes()
}
