//go:build process

package hostile

import (
	"encoding/binary"
	"fmt"
	"math"
	"net"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

const unknownMember = 0xbad

// asUnknownMember returns the hello of a caller that is not a member and claims
// to know a later membership than the server.
func (v *target) asUnknownMember(at *process.Server, channel byte) hello {
	s := v.status(at)
	return hello{
		channel: channel, cluster: s.Header.ClusterId, from: unknownMember, to: s.Header.MemberId,
		incarnation: 1, attempt: 1, membership: math.MaxUint64, version: "3.7.3",
		addresses: []string{"http://127.0.0.1:1"},
	}
}

// asMember returns the hello of another member.
func (v *target) asMember(at *process.Server, channel byte) hello {
	h := v.asUnknownMember(at, channel)
	for _, other := range v.servers {
		if other != at {
			h.from = v.status(other).Header.MemberId
		}
	}
	return h
}

// leader returns the leader, or the first server if there is none.
func (v *target) leader() *process.Server { return v.leaderBeside(nil) }

// leaderBeside is leader without a request to one server, which may be paused.
func (v *target) leaderBeside(paused *process.Server) *process.Server {
	for _, s := range v.servers {
		if s == paused {
			continue
		}
		if r := v.status(s); r.Leader == r.Header.MemberId {
			return s
		}
	}
	return v.servers[0]
}

// batch returns the data of an entry that holds one command.
func batch(command []byte) []byte {
	b := binary.LittleEndian.AppendUint64([]byte{1}, unknownMember) // version, origin
	b = append(b, 1, 1, 1)                                          // run, number, count of commands
	return append(binary.AppendUvarint(b, uint64(len(command))), command...)
}

// forgedMessages are messages that no correct member sends. Each function
// receives the position of the server's log.
var forgedMessages = []struct {
	name    string
	channel byte
	message func(term, index uint64) *raftpb.Message
}{
	{"proposal of noise", channelLog, proposal(raftpb.EntryNormal, []byte("\xff\xfe\xfd"))},
	{"proposal of a command of an unknown kind", channelLog, proposal(raftpb.EntryNormal, batch([]byte{200, 0, 0, 1}))},
	{"proposal of a damaged put", channelLog, proposal(raftpb.EntryNormal, batch([]byte{1, 0, 0, 0xff, 0xff, 0xff}))},
	{"proposal of an empty command", channelLog, proposal(raftpb.EntryNormal, batch(nil))},
	{"proposal of an unreadable member change", channelLog, proposal(raftpb.EntryConfChangeV2, []byte("\xff\xfe\xfd"))},
	{"proposal of an unreadable old member change", channelLog, proposal(raftpb.EntryConfChange, []byte("\xff\xfe\xfd"))},
	{"proposal of a member change without a command", channelLog, proposal(raftpb.EntryConfChangeV2, memberChange(nil))},
	{"proposal of an entry of an unknown type", channelLog, proposal(raftpb.EntryType(77), []byte("x"))},
	{"entry of noise by a false leader", channelLog, func(term, index uint64) *raftpb.Message {
		return entries(term+1, index, term, &raftpb.Entry{Data: []byte("\xff\xfe\xfd")})
	}},
	{"unreadable member change by a false leader", channelLog, func(term, index uint64) *raftpb.Message {
		return entries(term+1, index, term, &raftpb.Entry{Type: raftpb.EntryConfChangeV2.Enum(), Data: []byte("\xff\xfe\xfd")})
	}},
	{"other entries in the place of committed ones", channelLog, func(term, index uint64) *raftpb.Message {
		return entries(term+1, index-2, term, &raftpb.Entry{}, &raftpb.Entry{}, &raftpb.Entry{})
	}},
	{"entries with gaps", channelLog, func(term, index uint64) *raftpb.Message {
		m := entries(term+1, index, term, &raftpb.Entry{}, &raftpb.Entry{})
		m.Entries[1].Index = proto.Uint64(index + 100)
		return m
	}},
	{"heartbeat with an absurd commit index", channelUrgent, func(term, _ uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), Term: proto.Uint64(term + 1), Commit: proto.Uint64(math.MaxInt64)}
	}},
	{"acknowledgement of what was never sent", channelUrgent, func(term, _ uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: &term, Index: proto.Uint64(math.MaxInt64)}
	}},
	{"rejection with an absurd hint", channelUrgent, func(term, index uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Term: &term, Index: &index, Reject: proto.Bool(true), RejectHint: proto.Uint64(math.MaxUint64)}
	}},
	{"question for a read without a context", channelUrgent, func(term, _ uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgReadIndex.Enum(), Term: &term, Entries: []*raftpb.Entry{{}}}
	}},
	{"answer to a read that nobody asked", channelUrgent, func(term, _ uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgReadIndexResp.Enum(), Term: &term, Index: proto.Uint64(math.MaxInt64), Entries: []*raftpb.Entry{{}}}
	}},
	{"message of an unknown type", channelUrgent, func(term, _ uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MessageType(99).Enum(), Term: &term}
	}},
	{"call to lead", channelUrgent, func(term, _ uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), Term: &term}
	}},
	{"vote in the last of all terms", channelUrgent, func(_, index uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgVote.Enum(), Term: proto.Uint64(math.MaxUint64), Index: &index, LogTerm: proto.Uint64(math.MaxUint64), Context: []byte("CampaignTransfer")}
	}},
	{"heartbeat in the last of all terms", channelUrgent, func(uint64, uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), Term: proto.Uint64(math.MaxUint64)}
	}},
}

func proposal(kind raftpb.EntryType, data []byte) func(term, index uint64) *raftpb.Message {
	return func(term, _ uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgProp.Enum(), LogTerm: &term, Entries: []*raftpb.Entry{{Type: kind.Enum(), Data: data}}}
	}
}

// entries appends and commits entries behind one that the server has.
func entries(term, index, logTerm uint64, all ...*raftpb.Entry) *raftpb.Message {
	for i, e := range all {
		e.Term, e.Index = &term, proto.Uint64(index+uint64(i)+1)
	}
	return &raftpb.Message{
		Type: raftpb.MsgApp.Enum(), Term: &term, Index: &index, LogTerm: &logTerm,
		Entries: all, Commit: proto.Uint64(index + uint64(len(all))),
	}
}

func memberChange(context []byte) []byte {
	b, err := proto.Marshal(&raftpb.ConfChangeV2{
		Changes: []*raftpb.ConfChangeSingle{{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: proto.Uint64(unknownMember)}},
		Context: context,
	})
	if err != nil {
		panic(err)
	}
	return b
}

// TestPeerPort_ForgedMessages sends each message to a single member as an
// unknown member, and to the leader of three as one of the others.
func TestPeerPort_ForgedMessages(t *testing.T) {
	testenv.Campaign(t)
	for _, one := range []struct {
		name    string
		members int
		as      func(*target, *process.Server, byte) hello
	}{
		{"unknown member", 1, (*target).asUnknownMember},
		{"member", 3, (*target).asMember},
	} {
		t.Run(one.name, func(t *testing.T) {
			var v *target
			for _, attack := range forgedMessages {
				if v == nil {
					v = start(t, options{members: one.members, flags: []string{"--heartbeat-interval=50", "--election-timeout=500"}})
					v.delayMax = lenientDelayMax // in clear text, a forged connection can replace the real one for a moment
				}
				if !v.survivesAttack(t, attack.name, func() {
					at := v.leader()
					p := connectAs(t, at, one.as(v, at, attack.channel))
					if p == nil {
						return
					}
					v.client.turn.Lock() // the log must not grow
					defer v.client.turn.Unlock()
					s := v.status(at)
					p.send(t, attack.message(s.RaftTerm, s.RaftIndex))
					p.finish()
				}) {
					v = nil // continue with a new cluster
				}
			}
			if v != nil {
				v.survives()
			}
		})
	}
}

// survivesAttack runs one of several attacks on the same target. It reports
// whether the target can be used for the next one. The last attack is followed
// by survives.
func (v *target) survivesAttack(t *testing.T, name string, attack func()) bool {
	t.Helper()
	return t.Run(name, func(t *testing.T) {
		attack()
		if v.serves(5) {
			return
		}
		for _, s := range v.servers {
			if s.Running() {
				t.Errorf("%s runs, but does not serve", s.Name)
			} else {
				t.Errorf("%s has ended:\n%s", s.Name, firstLines(s.Log()))
			}
		}
		v.client.stop(false)
	})
}

// TestPeerPort_ForgedSnapshot sends a snapshot of random bytes as the leader.
func TestPeerPort_ForgedSnapshot(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{})
	p := connectAs(t, v.servers[0], v.asUnknownMember(v.servers[0], channelSnapshot))
	if p != nil {
		s := v.status(v.servers[0])
		meta := &raftpb.SnapshotMetadata{
			Index: proto.Uint64(s.RaftIndex + 1000), Term: proto.Uint64(s.RaftTerm + 1),
			ConfState: &raftpb.ConfState{Voters: []uint64{unknownMember}},
		}
		message, err := proto.Marshal(&raftpb.Message{
			Type: raftpb.MsgSnap.Enum(), From: &p.hello.from, To: &p.hello.to, Term: proto.Uint64(s.RaftTerm + 1),
			Snapshot: &raftpb.Snapshot{Metadata: meta},
		})
		if err != nil {
			t.Fatal(err)
		}
		noise := make([]byte, 4096)
		end := binary.BigEndian.AppendUint64(nil, uint64(len(noise)))
		end = binary.BigEndian.AppendUint64(end, xxhash.Sum64(noise))
		if end, err = (proto.MarshalOptions{}).MarshalAppend(end, meta); err != nil {
			t.Fatal(err)
		}
		p.frame(frameSnapshot, message)
		p.frame(frameChunk, noise)
		p.frame(frameSnapshotEnd, end)
		p.finish()
	}
	v.survives()
}

// TestRemoval_NeedsConfirmation adds a member whose address reports to every
// caller that it was removed.
func TestRemoval_NeedsConfirmation(t *testing.T) {
	testenv.Campaign(t)
	for _, members := range []int{1, 3} {
		t.Run(fmt.Sprint(members, " members"), func(t *testing.T) {
			v := start(t, options{members: members, flags: []string{"--strict-reconfig-check=false"}})
			l, err := net.Listen("tcp", port.Free(t))
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			called := make(chan uint64, 1000)
			go func() {
				for {
					conn, err := l.Accept()
					if err != nil {
						return
					}
					if h, err := readHello(conn); err == nil {
						conn.Write(hello{
							channel: h.channel, refusal: reasonRemoved, cluster: h.cluster, from: h.to, to: h.from,
							attempt: h.attempt, incarnation: 1, membership: math.MaxUint64, version: "3.7.3",
						}.encode())
						called <- h.from
					}
					conn.Close()
				}
			}()
			if _, err := v.client.c.MemberAddAsLearner(t.Context(), []string{"http://" + l.Addr().String()}); err != nil {
				t.Fatal(err)
			}
			callers := map[uint64]bool{}
			for late := time.After(testTimeout); len(callers) < 1; {
				select {
				case id := <-called:
					callers[id] = true
				case <-late:
					t.Fatal("no member has connected to the new one")
				}
			}
			v.survives()
		})
	}
}

// TestPeerPort_ForgedIncarnationDoesNotLockMembersOut connects to each member
// with the ID of every other one and a later incarnation.
func TestPeerPort_ForgedIncarnationDoesNotLockMembersOut(t *testing.T) {
	testenv.Campaign(t)
	v := start(t, options{members: 3, flags: []string{"--heartbeat-interval=50", "--election-timeout=500"}})
	v.delayMax = lenientDelayMax // the members reconnect after a while
	for _, at := range v.servers {
		for _, as := range v.servers {
			for channel := byte(channelUrgent); channel <= channelSnapshot && as != at; channel++ {
				h := v.asUnknownMember(at, channel)
				h.from, h.incarnation = v.status(as).Header.MemberId, math.MaxUint64
				if p := connectAs(t, at, h); p != nil {
					p.conn.Close()
				}
			}
		}
	}
	v.survives()
}
