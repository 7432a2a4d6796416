package replica

import (
	"bytes"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// forged returns entries that no correct member proposes. Most cannot be decoded.
func forged(t *testing.T, origin uint64) []*pb.Entry {
	frame := func(origin uint64, commands ...string) []byte {
		b := appendFrame(nil, BatchID{origin, 1, 1}, len(commands))
		for _, c := range commands {
			b = appendCommand(b, []byte(c))
		}
		return b
	}
	change := func(change *pb.ConfChangeV2) []byte {
		b, err := proto.Marshal(change)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	drop := []*pb.ConfChangeSingle{{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: proto.Uint64(3)}}
	var all []*pb.Entry
	for _, data := range [][]byte{
		[]byte("garbage"), {frameVersion}, {99, 1, 2, 3}, frame(origin, "a")[:12], append(frame(origin, "a"), 0),
		bytes.Repeat([]byte{0xff}, 40), frame(origin), frame(origin+1, "another's"),
	} {
		all = append(all, &pb.Entry{Data: data})
	}
	for _, data := range [][]byte{
		[]byte("garbage"),
		change(&pb.ConfChangeV2{Changes: drop, Context: []byte("garbage")}),
		change(&pb.ConfChangeV2{Changes: drop, Context: frame(origin, refuse, "a")}),
	} {
		all = append(all, &pb.Entry{Type: pb.EntryConfChangeV2.Enum(), Data: data})
	}
	return append(all, &pb.Entry{Type: pb.EntryConfChange.Enum(), Data: []byte("garbage")}, &pb.Entry{Type: pb.EntryType(7).Enum(), Data: []byte("garbage")})
}

func startCluster(t *testing.T) *cluster {
	c := newCluster(nil, 3)
	for _, id := range c.ids {
		if err := c.members[id].start(); err != nil {
			t.Fatal(err)
		}
	}
	c.members[1].r.core.Campaign()
	settle(t, c)
	return c
}

func settle(t *testing.T, c *cluster) {
	t.Helper()
	if err := c.settle(); err != nil {
		t.Fatal(err)
	}
}

func TestForgedProposals_AreNotAppended(t *testing.T) {
	c := startCluster(t)
	leader := c.members[1].r
	before := leader.Status()
	for _, e := range forged(t, 2) {
		leader.Step(&pb.Message{
			Type: pb.MsgProp.Enum(), From: proto.Uint64(2), To: proto.Uint64(1), LogTerm: proto.Uint64(before.Term), Entries: []*pb.Entry{e},
		})
		settle(t, c)
		if now := leader.Status(); now.Commit != before.Commit {
			t.Errorf("the leader has appended %v", e)
			before = now
		}
	}
}

// Member 2, a false leader, appends forged entries to the logs of the others. All
// members go on, also after a restart.
func TestForgedEntries_ChangeNothing(t *testing.T) {
	c := startCluster(t)
	before := c.members[1].r.Status()
	victim := c.members[1]
	wait := victim.step.Propose([]byte("proposed"))
	victim.step.Round()
	c.wire = nil // all messages are lost
	same := BatchID{1, victim.r.core.o.Incarnation, victim.r.core.lastBatch}
	entries := append([]*pb.Entry{{Data: appendCommand(appendFrame(nil, same, 1), []byte("forged"))}}, forged(t, 1)...)
	term := before.Term + 1
	for i, e := range entries {
		e.Index, e.Term = proto.Uint64(before.Commit+1+uint64(i)), proto.Uint64(term)
	}
	last := before.Commit + uint64(len(entries))
	for _, id := range []uint64{1, 3} {
		c.members[id].r.Step(&pb.Message{
			Type: pb.MsgApp.Enum(), From: proto.Uint64(2), To: proto.Uint64(id), Term: proto.Uint64(term),
			Index: proto.Uint64(before.Commit), LogTerm: proto.Uint64(before.Term), Entries: entries, Commit: proto.Uint64(last),
		})
	}
	settle(t, c)
	for round := range 2 {
		for c.leader() == nil {
			for _, id := range c.ids {
				c.members[id].step.Tick()
			}
			settle(t, c)
		}
		position, err, done := wait.Outcome()
		if err != nil || !done || victim.machine.now.items[position-1] != "proposed" {
			t.Fatalf("round %d: position %d in %q, %v %v", round, position, victim.machine.now.items, err, done)
		}
		for _, id := range c.ids {
			m := c.members[id]
			if s := m.r.Status(); s.Applied <= last || len(s.Voters) != 3 {
				t.Errorf("round %d: member %d: %+v", round, id, s)
			}
			m.crash(0)
		}
		for _, id := range c.ids {
			if err := c.members[id].start(); err != nil {
				t.Fatal(err)
			}
		}
		wait = victim.step.Propose([]byte("proposed"))
	}
}

// A leader of a newer version sends a command that the follower cannot apply.
func TestUnsupportedEntries_AreNotAppended(t *testing.T) {
	c := startCluster(t)
	follower := c.members[3].r
	follower.core.o.Supported = func(command []byte) bool { return string(command) != "newer" }
	for _, command := range []string{"a", "newer", "b"} {
		c.members[1].step.Propose([]byte(command))
		settle(t, c)
	}
	if got, want := follower.Status().Applied, c.members[1].r.Status().Applied-2; got != want {
		t.Errorf("applied up to %d, want %d", got, want)
	}
	leader := c.members[1].r
	leader.core.o.Supported = follower.core.o.Supported
	before := leader.Status().Commit
	c.members[2].step.Propose([]byte("newer"))
	settle(t, c)
	if now := leader.Status().Commit; now != before {
		t.Error("the leader has appended an unsupported command of a follower")
	}
}
