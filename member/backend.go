package member

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/backend"
	"github.com/kvorum/kvorum/replica"
	"github.com/kvorum/kvorum/state"
	"github.com/kvorum/kvorum/tracing"
	"github.com/kvorum/kvorum/watch"
)

func (m *Member) Propose(ctx context.Context, command []byte) (state.Outcome, error) {
	if m.o.Tracer != nil && m.machine.View().SupportsTrace() {
		if span := tracing.EncodeSpan(ctx); span != nil {
			note, err := state.Command{Kind: state.Trace, Encoded: span}.Append(nil)
			if err != nil {
				return state.Outcome{}, err
			}
			return m.replica.Propose(ctx, command, note)
		}
	}
	return m.replica.Propose(ctx, command)
}

func (m *Member) ProposeAll(b *backend.Batch) { m.replica.ProposeAll(b, b.Messages()) }

func (m *Member) Configure(ctx context.Context, command []byte, change backend.Change) (state.Outcome, error) {
	if change.Vote == backend.NoMember {
		if err := m.keepsData(ctx, change.Member); err != nil {
			return state.Outcome{}, err
		}
	}
	kind := map[backend.Vote]raftpb.ConfChangeType{
		backend.NoMember: raftpb.ConfChangeRemoveNode,
		backend.Learner:  raftpb.ConfChangeAddLearnerNode,
		backend.Voter:    raftpb.ConfChangeAddNode,
	}[change.Vote]
	return m.replica.Configure(ctx, &raftpb.ConfChangeV2{
		Changes: []*raftpb.ConfChangeSingle{{Type: kind.Enum(), NodeId: proto.Uint64(uint64(change.Member))}},
		Context: command,
	})
}

// SetWaiting changes how many commands may wait for the cluster, and their size.
func (m *Member) SetWaiting(commands int, bytes int64) { m.replica.SetWaiting(commands, bytes) }

func (m *Member) Barrier(ctx context.Context) error { return m.replica.Barrier(ctx) }

func (m *Member) BarrierAll(b *backend.Batch) { m.replica.BarrierAll(b, b.Len()) }

func (m *Member) View() *state.View { return m.machine.View() }

func (m *Member) Hub() *watch.Hub { return m.hub }

func (m *Member) Status() backend.Status {
	s := m.replica.Status()
	status := backend.Status{
		Cluster:   state.ClusterID(m.o.Cluster),
		Member:    state.MemberID(s.ID),
		Leader:    state.MemberID(s.Leader),
		CutOff:    s.CutOff(),
		Learner:   slices.Contains(s.Learners, s.ID),
		Replica:   m.isReadReplica(),
		Stale:     m.stale(),
		Term:      state.Term(s.Term),
		Committed: state.Index(s.Commit),
		Applied:   state.Index(s.Applied),
		Stall:     m.stall(),
	}
	if s.Recovery != replica.Recovered {
		status.Recovery, status.Isolated = s.RecoveryChanged(), s.Recovery == replica.Isolated
	} else if m.awaitsFirstRaise() {
		status.Recovery = m.firstRaise
	}
	return status
}

func (m *Member) Traffic() backend.Traffic {
	t := backend.Traffic{Sent: m.traffic.sent.Load(), Received: m.traffic.received.Load()}
	status := m.replica.Status()
	if status.Leader != 0 {
		t.LeaderSince = time.Now().Add(-time.Duration(m.replica.TicksSinceElection()) * m.o.Replica.Tick)
	}
	if m.peers != nil {
		for _, s := range m.peers.Status() {
			p := backend.PeerTraffic{
				ID:   state.MemberID(s.ID),
				Last: s.RoundTrip, Mean: s.RoundTrips.Mean(), Deviation: s.RoundTrips.Deviation(), Min: s.RoundTrips.Min, Max: s.RoundTrips.Max,
				Answered: s.RoundTrips.Count, Lost: s.LostMessages,
				Connected: !s.Active.IsZero(), LastAnswer: s.LastAnswer, ClockAhead: s.ClockAhead,
			}
			for _, follower := range status.Progress {
				if follower.ID == s.ID {
					p.Log = state.Index(follower.Match)
				}
			}
			t.Peers = append(t.Peers, p)
		}
	}
	return t
}

func (m *Member) ExpiredNodes() uint64 { return m.applied.expiredNodes.Load() }

// Snapshot returns a snapshot for a backup. Just after a bootstrap or restore, it waits for the history ID.
func (m *Member) Snapshot() (*state.Snapshot, error) {
	m.awaitHistory()
	return m.machine.Snapshot()
}

func (m *Member) Size() (total, used int64) { return m.machine.Size() }

func (m *Member) Defragment(ctx context.Context) error {
	began := time.Now()
	m.metrics.defragmenting.Add(1)
	defer m.metrics.defragmenting.Add(-1)
	err := m.machine.Defragment(ctx)
	m.metrics.defragSeconds.Observe(time.Since(began).Seconds())
	return err
}

// ReclaimDisk defragments the table if that frees at least threshold bytes.
func (m *Member) ReclaimDisk(ctx context.Context, threshold int64) error {
	total, _ := m.machine.Size()
	free := m.machine.DiskBytes() - total
	if free < threshold {
		m.o.Log.Info("Skipping defragmentation", "free-bytes", free, "threshold-bytes", threshold)
		return nil
	}
	m.o.Log.Info("defragmenting", "free-bytes", free, "threshold-bytes", threshold)
	return m.Defragment(ctx)
}

// MoveLeader transfers leadership because an operator wants that. It stays there, whatever the priorities of the members are.
func (m *Member) MoveLeader(ctx context.Context, to state.MemberID) error {
	if s := m.replica.Status(); s.Leader == s.ID && uint64(to) != s.ID && slices.Contains(s.Voters, uint64(to)) && m.traits(uint64(to)).MayLead() {
		m.obey(ctx, state.Term(s.Term), to)
	}
	return m.transferLeader(ctx, to)
}

func (m *Member) transferLeader(ctx context.Context, to state.MemberID) error {
	s := m.replica.Status()
	switch {
	case s.Leader != s.ID:
		return fault.NotLeader
	case uint64(to) == s.ID:
		return nil
	}
	m.checkpointLeases(ctx)
	return m.replica.TransferLeader(ctx, uint64(to))
}

func (m *Member) ReachableSince(id state.MemberID) time.Time {
	if m.peers != nil {
		for _, s := range m.peers.Status() {
			if s.ID == uint64(id) {
				return s.Active
			}
		}
	}
	return time.Time{}
}

// callCaughtUp is a call to the leader. Request: the id of a learner, 8 bytes,
// big endian. Response: empty, or an error.
const callCaughtUp = "caught-up"

// leaderTries is how often the leader is called: it may have changed in the
// meantime.
const leaderTries = 3

func (m *Member) CaughtUp(ctx context.Context, learner state.MemberID) error {
	_, err := m.CallLeader(ctx, callCaughtUp, binary.BigEndian.AppendUint64(nil, uint64(learner)), m.handleCaughtUp)
	return err
}

// CallLeader calls a method of the leader. If that is this member, it calls local.
func (m *Member) CallLeader(ctx context.Context, method string, body []byte, local func(context.Context, []byte) ([]byte, error)) (response []byte, err error) {
	for range leaderTries {
		s := m.replica.Status()
		switch s.Leader {
		case 0:
			return nil, fault.NoLeader
		case s.ID:
			return local(ctx, body)
		}
		response, err = m.peers.Call(ctx, s.Leader, method, body)
		if fault.Of(err) != fault.NotLeader {
			break
		}
	}
	return response, err
}

// Call calls a method of another member.
func (m *Member) Call(ctx context.Context, to state.MemberID, method string, body []byte) ([]byte, error) {
	if m.peers == nil {
		return nil, fault.MemberNotFound
	}
	return m.peers.Call(ctx, uint64(to), method, body)
}

// Handle registers a method that other members can call. It must be called before Run.
func (m *Member) Handle(method string, h func(context.Context, []byte) ([]byte, error)) {
	if m.peers != nil {
		m.peers.Handle(method, func(ctx context.Context, _ uint64, body []byte) ([]byte, error) { return h(ctx, body) })
	}
}

func (m *Member) handleCaughtUp(ctx context.Context, body []byte) ([]byte, error) {
	if len(body) != 8 {
		return nil, fault.Malformed
	}
	return nil, m.caughtUp(ctx, state.MemberID(binary.BigEndian.Uint64(body)))
}

// caughtUp returns nil if a learner is active and has at least 90 % of this
// leader's log.
//
// What the leader knows of a learner is as old as the last tick, and sometimes as
// the last heartbeat. So it waits a few ticks before it refuses a learner that
// has just caught up.
func (m *Member) caughtUp(ctx context.Context, learner state.MemberID) error {
	const ticks = 5
	for i := 0; ; i++ {
		s := m.replica.Status()
		if s.Role != replica.Leader {
			return fault.NotLeader
		}
		if slices.ContainsFunc(s.Progress, func(p replica.Progress) bool {
			return p.ID == uint64(learner) && p.Active && p.Match >= s.Commit-s.Commit/10
		}) {
			return nil
		}
		if i == ticks {
			return fault.LearnerNotReady
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(m.o.Replica.Tick):
		}
	}
}
