package replica

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"testing/cryptotest"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/testenv"
)

// newTarget returns a cluster of three in which member 1 leads in term 2, has
// committed a few entries, and waits for the response to a ReadIndex request.
func newTarget(t *testing.T) *cluster {
	t.Helper()
	cryptotest.SetGlobalRandom(t, 1)
	c := startCluster(t)
	for range 3 {
		c.members[1].step.Propose([]byte("a"))
		settle(t, c)
	}
	c.members[1].step.Barrier()
	c.members[1].step.Round()
	c.wire = nil // its heartbeats are lost
	return c
}

// checkWorks fails the test unless the cluster elects a leader and commits a
// command.
func checkWorks(t *testing.T, c *cluster) {
	t.Helper()
	for range 100 {
		for _, id := range c.ids {
			c.members[id].step.Tick()
		}
		settle(t, c)
	}
	leader := c.leader()
	if leader == nil {
		t.Fatal("there is no leader")
	}
	wait := leader.step.Propose([]byte("after"))
	settle(t, c)
	if _, err, done := wait.Outcome(); !done || err != nil {
		t.Fatalf("a command has no result: %v, %v", done, err)
	}
}

// to sets the type and the ends of a message.
func to(id, from uint64, kind pb.MessageType, m *pb.Message) *pb.Message {
	m.Type, m.From, m.To = kind.Enum(), &from, &id
	return m
}

func entry(index, term uint64) *pb.Entry { return &pb.Entry{Index: &index, Term: &term} }

func snapshotOf(index, term uint64, members *pb.ConfState) *pb.Snapshot {
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: &index, Term: &term, ConfState: members}}
}

// Without the check most of these messages make raft panic, at once or later.
// Others let members diverge.
func TestMessages_ThatNoCorrectMemberSends(t *testing.T) {
	const last, term, huge = 5, 2, math.MaxUint64 // as newTarget leaves it
	n := proto.Uint64
	position := binary.LittleEndian.AppendUint64(nil, 1<<40)
	members := func(voters ...uint64) *pb.ConfState { return &pb.ConfState{Voters: voters} }
	unreadable := func(kind pb.EntryType) []*pb.Entry {
		return []*pb.Entry{{Type: kind.Enum(), Data: []byte("unreadable")}}
	}
	for _, tt := range []struct {
		name string
		all  []*pb.Message
	}{
		// Followers.
		{"heartbeat: commit beyond the log", []*pb.Message{to(2, 1, pb.MsgHeartbeat, &pb.Message{Term: n(term), Commit: n(last + 1)})}},
		{"heartbeat: commit beyond a log that was just truncated", []*pb.Message{
			to(2, 1, pb.MsgApp, &pb.Message{Term: n(term), Index: n(last), LogTerm: n(term), Entries: []*pb.Entry{entry(last+1, term), entry(last+2, term), entry(last+3, term)}}),
			to(2, 3, pb.MsgApp, &pb.Message{Term: n(term + 1), Index: n(last), LogTerm: n(term), Entries: []*pb.Entry{entry(last+1, term+1)}}),
			to(2, 3, pb.MsgHeartbeat, &pb.Message{Term: n(term + 1), Commit: n(last + 3)}),
		}},
		{"append: a gap", []*pb.Message{to(2, 1, pb.MsgApp, &pb.Message{Term: n(term), Index: n(last), LogTerm: n(term), Entries: []*pb.Entry{entry(last+5, term)}})}},
		{"append: a gap inside", []*pb.Message{to(2, 1, pb.MsgApp, &pb.Message{Term: n(term), Index: n(last), LogTerm: n(term), Commit: n(last + 2), Entries: []*pb.Entry{entry(last+1, term), entry(last+3, term)}})}},
		{"append: conflicts with what is committed", []*pb.Message{to(2, 1, pb.MsgApp, &pb.Message{Term: n(term), Index: n(last), LogTerm: n(term), Entries: []*pb.Entry{entry(last-1, term+1)}})}},
		{"append: entry 0", []*pb.Message{to(2, 1, pb.MsgApp, &pb.Message{Term: n(term), Index: n(last), LogTerm: n(term), Entries: []*pb.Entry{entry(0, term)}})}},
		{"append: terms that fall", []*pb.Message{to(2, 1, pb.MsgApp, &pb.Message{Term: n(term), Index: n(last), LogTerm: n(term), Entries: []*pb.Entry{entry(last+1, term-1)}})}},
		{"append: an entry of a later term", []*pb.Message{to(2, 1, pb.MsgApp, &pb.Message{Term: n(term), Index: n(last), LogTerm: n(term), Commit: n(last + 1), Entries: []*pb.Entry{entry(last+1, huge)}})}},
		{"append: without a term", []*pb.Message{to(2, 1, pb.MsgApp, &pb.Message{Index: n(last), LogTerm: n(term)})}},
		{"append: by a second leader of the term", []*pb.Message{to(2, 3, pb.MsgApp, &pb.Message{Term: n(term), Index: n(last), LogTerm: n(term), Commit: n(last + 1), Entries: []*pb.Entry{entry(last+1, term)}})}},
		{"vote: without a term", []*pb.Message{to(2, 1, pb.MsgVote, &pb.Message{Index: n(last), LogTerm: n(term)})}},
		{"pre-vote: without a term", []*pb.Message{to(2, 1, pb.MsgPreVote, &pb.Message{Index: n(last), LogTerm: n(term)})}},
		{"vote: the last term", []*pb.Message{
			to(1, 3, pb.MsgVote, &pb.Message{Term: n(huge), Index: n(last), LogTerm: n(term), Context: []byte("CampaignTransfer")}),
			to(2, 3, pb.MsgVote, &pb.Message{Term: n(huge), Index: n(last), LogTerm: n(term), Context: []byte("CampaignTransfer")}),
		}},
		{"snapshot: none", []*pb.Message{to(2, 1, pb.MsgSnap, &pb.Message{Term: n(term)})}},
		{"snapshot: without members", []*pb.Message{to(2, 1, pb.MsgSnap, &pb.Message{Term: n(term), Snapshot: snapshotOf(50, term, nil)})}},
		{"snapshot: a voter twice", []*pb.Message{to(2, 1, pb.MsgSnap, &pb.Message{Term: n(term), Snapshot: snapshotOf(50, term, members(1, 2, 2))})}},
		{"snapshot: a voter that is a learner", []*pb.Message{to(2, 1, pb.MsgSnap, &pb.Message{Term: n(term), Snapshot: snapshotOf(50, term, &pb.ConfState{Voters: []uint64{1, 2}, Learners: []uint64{2}})})}},
		{"snapshot: learners only", []*pb.Message{to(2, 1, pb.MsgSnap, &pb.Message{Term: n(term), Snapshot: snapshotOf(50, term, &pb.ConfState{Learners: []uint64{2}})})}},
		{"snapshot: the last index", []*pb.Message{to(2, 1, pb.MsgSnap, &pb.Message{Term: n(term), Snapshot: snapshotOf(huge, term, members(1, 2, 3))})}},
		{"proposal with a term, to be passed on", []*pb.Message{to(2, 3, pb.MsgProp, &pb.Message{Term: n(term), LogTerm: n(term), Entries: []*pb.Entry{{}}})}},
		{"read with a term, to be passed on", []*pb.Message{to(2, 3, pb.MsgReadIndex, &pb.Message{Term: n(term), Entries: []*pb.Entry{{}}})}},

		// The leader.
		{"heartbeat answered with half a number", []*pb.Message{to(1, 2, pb.MsgHeartbeatResp, &pb.Message{Term: n(term), Context: []byte("abc")})}},
		{"heartbeats answered that were never sent", []*pb.Message{
			to(1, 2, pb.MsgHeartbeatResp, &pb.Message{Term: n(term), Context: position}),
			to(1, 3, pb.MsgHeartbeatResp, &pb.Message{Term: n(term), Context: position}),
		}},
		{"acknowledged beyond the log", []*pb.Message{to(1, 2, pb.MsgAppResp, &pb.Message{Term: n(term), Index: n(last + 50)})}},
		{"acknowledged up to the last index", []*pb.Message{to(1, 2, pb.MsgAppResp, &pb.Message{Term: n(term), Index: n(huge)})}},
		{"refused with an absurd hint", []*pb.Message{to(1, 2, pb.MsgAppResp, &pb.Message{Term: n(term), Index: n(huge), Reject: proto.Bool(true), RejectHint: n(huge), LogTerm: n(huge)})}},
		{"proposal of nothing", []*pb.Message{to(1, 2, pb.MsgProp, &pb.Message{LogTerm: n(term)})}},
		{"proposal of a change that is unreadable", []*pb.Message{
			to(1, 2, pb.MsgProp, &pb.Message{LogTerm: n(term), Entries: unreadable(pb.EntryConfChange)}),
			to(1, 2, pb.MsgProp, &pb.Message{LogTerm: n(term), Entries: unreadable(pb.EntryConfChangeV2)}),
			to(1, 2, pb.MsgProp, &pb.Message{LogTerm: n(term), Entries: unreadable(7)}),
		}},
		{"read of nothing", []*pb.Message{to(1, 2, pb.MsgReadIndex, &pb.Message{})}},

		// Messages that raft sends only to itself.
		{"in the name of the receiver", []*pb.Message{
			to(1, 1, pb.MsgAppResp, &pb.Message{Term: n(term), Index: n(last + 1)}),
			to(2, 2, pb.MsgReadIndex, &pb.Message{Entries: []*pb.Entry{{}}}),
			to(2, raft.None, pb.MsgHeartbeat, &pb.Message{Term: n(term)}),
		}},
		{"from a local thread", []*pb.Message{
			to(1, raft.LocalAppendThread, pb.MsgStorageAppendResp, &pb.Message{Term: n(term), Index: n(last), LogTerm: n(term), Snapshot: snapshotOf(50, term, members(1))}),
			to(1, raft.LocalApplyThread, pb.MsgStorageApplyResp, &pb.Message{Entries: []*pb.Entry{entry(last+9, term)}}),
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newTarget(t)
			for _, m := range tt.all {
				c.members[m.GetTo()].r.Step(m)
			}
			settle(t, c)
			checkWorks(t, c)
		})
	}
}

// Each field of the messages is near the expected value, or far from it.
func TestMessages_Random(t *testing.T) {
	testenv.SingleGoroutine(t)
	const seeds, messages = 200, 60
	for seed := range uint64(seeds) {
		c := newTarget(t)
		rng := rand.New(rand.NewPCG(seed, 0))
		func() {
			defer func() {
				if p := recover(); p != nil {
					panic(fmt.Sprintf("seed %d: %v", seed, p))
				}
			}()
			for range messages {
				target := c.members[c.ids[rng.IntN(len(c.ids))]]
				target.r.Step(randomMessage(rng, target))
				if rng.IntN(3) == 0 {
					target.step.Round()
				}
				if rng.IntN(5) == 0 {
					target.step.Tick()
				}
			}
			settle(t, c)
		}()
	}
}

func randomMessage(rng *rand.Rand, target *member) *pb.Message {
	s := target.r.Status()
	near := func(v uint64) *uint64 {
		switch rng.IntN(12) {
		case 0:
			v = rng.Uint64()
		case 1:
			v = math.MaxUint64 - rng.Uint64N(3)
		case 2:
			v = rng.Uint64N(3)
		case 3, 4, 5:
			v += rng.Uint64N(5) - 2
		}
		return &v
	}
	m := &pb.Message{
		Type: pb.MessageType(rng.IntN(len(pb.MessageType_name) + 1)).Enum(), From: near(1 + rng.Uint64N(3)), To: &target.id,
		Term: near(s.Term), LogTerm: near(s.Term), Index: near(s.Commit), Commit: near(s.Commit), Vote: near(1),
		Reject: proto.Bool(rng.IntN(2) == 0), RejectHint: near(s.Commit),
	}
	if rng.IntN(3) == 0 {
		m.Term = nil
	}
	for i := range rng.IntN(4) {
		e := &pb.Entry{Index: near(m.GetIndex() + uint64(i) + 1), Term: near(m.GetLogTerm())}
		if rng.IntN(4) == 0 {
			e.Type = pb.EntryType(rng.IntN(4)).Enum()
		}
		m.Entries = append(m.Entries, e)
	}
	if rng.IntN(3) == 0 {
		m.Context = binary.LittleEndian.AppendUint64(nil, *near(1))[:[]int{0, 3, 8, 8}[rng.IntN(4)]]
	}
	if rng.IntN(3) == 0 {
		m.Snapshot = snapshotOf(*near(s.Commit), *near(s.Term), &pb.ConfState{Voters: []uint64{1, *near(2)}, Learners: []uint64{*near(3)}})
	}
	return m
}

// FuzzMessages decodes messages as package peer does, which checks only the
// sender and the receiver.
func FuzzMessages(f *testing.F) {
	c := newCluster(nil, 3)
	for _, id := range c.ids {
		if err := c.members[id].start(); err != nil {
			f.Fatal(err)
		}
	}
	rng := rand.New(rand.NewPCG(1, 0))
	for range 20 {
		var b []byte
		for range 3 {
			one, err := proto.Marshal(randomMessage(rng, c.members[1]))
			if err != nil {
				f.Fatal(err)
			}
			b = protowire.AppendBytes(b, one)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		c := newTarget(t)
		for len(b) > 0 {
			one, n := protowire.ConsumeBytes(b)
			if n < 0 {
				break
			}
			b = b[n:]
			m := new(pb.Message)
			if proto.Unmarshal(one, m) != nil {
				continue
			}
			id := 1 + m.GetTo()%3
			m.To, m.From = &id, proto.Uint64(1+(id+m.GetFrom()%3)%4) // 4 is not a member
			c.members[id].r.Step(m)
			c.members[id].step.Round()
		}
		settle(t, c)
	})
}
