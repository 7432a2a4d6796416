package replica

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

func TestLostLog_NeedsHeartbeatsThatPersist(t *testing.T) {
	const last, term = 5, 2 // as newTarget leaves it
	core := newTarget(t).members[2].step.r.core
	heartbeat := func(commit uint64) {
		core.Step(to(2, 1, pb.MsgHeartbeat, &pb.Message{Term: proto.Uint64(term), Commit: &commit}))
	}
	votes := func() bool {
		return core.acceptable(to(2, 3, pb.MsgVote, &pb.Message{Term: proto.Uint64(term + 1),
			Index: proto.Uint64(last), LogTerm: proto.Uint64(term)}))
	}
	for range 3 {
		for range mismatchTicks - 1 {
			for range 10 { // many in one tick count once
				heartbeat(last + 1)
			}
			core.Tick()
		}
		if votes() {
			t.Fatal("it votes while its log is contradicted")
		}
		if heartbeat(last); core.Status(false).LostLog || !votes() {
			t.Fatal("a valid heartbeat has not removed the contradiction")
		}
	}

	for range mismatchTicks {
		heartbeat(last + 1)
		core.Tick()
	}
	heartbeat(last)
	for range 5 * core.o.ElectionTicks {
		core.Tick()
	}
	if s := core.Status(false); !s.LostLog || votes() || s.Term != term {
		t.Errorf("after the proof: %+v, votes: %v", s, votes())
	}
}

func TestAhead_NeedsMessagesThatPersist(t *testing.T) {
	const last, term = 5, 2 // as newTarget leaves it
	for name, contradict := range map[string]func(*Core) *pb.Message{
		"another entry in place of an applied one": func(*Core) *pb.Message {
			return to(2, 1, pb.MsgApp, &pb.Message{Term: proto.Uint64(term + 1), Index: proto.Uint64(last - 1),
				LogTerm: proto.Uint64(term), Entries: []*pb.Entry{{Index: proto.Uint64(last), Term: proto.Uint64(term + 1)}}})
		},
		"other data in the same term": func(*Core) *pb.Message {
			return to(2, 1, pb.MsgApp, &pb.Message{Term: proto.Uint64(term + 1), Index: proto.Uint64(last - 1),
				LogTerm: proto.Uint64(term), Entries: []*pb.Entry{{Index: proto.Uint64(last), Term: proto.Uint64(term)}}})
		},
		"a probe beyond the fork": func(*Core) *pb.Message {
			return to(2, 1, pb.MsgApp, &pb.Message{Term: proto.Uint64(term + 1), Index: proto.Uint64(last),
				LogTerm: proto.Uint64(term + 1)})
		},
		"a read index before the commit index": func(c *Core) *pb.Message {
			c.ReadIndex()
			return to(2, 1, pb.MsgReadIndexResp, &pb.Message{Term: proto.Uint64(term + 1), Index: proto.Uint64(last - 1),
				Entries: []*pb.Entry{{Data: c.readID(c.reads.lastAttempt)}}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			core := newTarget(t).members[2].step.r.core
			run := func(ticks int, contradicts bool) {
				for range ticks {
					core.Step(to(2, 1, pb.MsgHeartbeat, &pb.Message{Term: proto.Uint64(term + 1)}))
					core.drain()
					if contradicts && core.acceptable(contradict(core)) {
						t.Fatal("the message is accepted")
					}
					core.Tick()
				}
			}
			for range 3 {
				run(2*core.o.ElectionTicks, true) // as long as a deposed leader may last
				if !core.logContradicted() {
					t.Fatal("a heartbeat has removed the contradiction")
				}
				if run(core.o.ElectionTicks, false); core.logContradicted() || core.Status(false).Ahead {
					t.Fatal("the contradiction remains without evidence")
				}
			}
			run(2*core.o.ElectionTicks+mismatchTicks, true)
			run(2*core.o.ElectionTicks, false)
			if s := core.Status(false); !s.Ahead || s.LostLog {
				t.Errorf("after the proof: %+v", s)
			}
		})
	}
}
