package member

import (
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// transport passes the replica's messages to and from the peers, and counts them. No messages flow before Member.Run.
type transport struct {
	*node
	disks          *disks
	sent, received atomic.Uint64 // MsgApp messages
}

// Send implements replica.Transport.
func (t *transport) Send(messages []*raftpb.Message) {
	if t.peers == nil {
		return
	}
	if t.disks.suspended() {
		// Raft tolerates the loss of any message but a snapshot, for whose result it waits.
		messages = slices.DeleteFunc(slices.Clone(messages), func(m *raftpb.Message) bool { return m.GetType() != raftpb.MsgSnap })
	}
	for _, message := range messages {
		if message.GetType() == raftpb.MsgApp {
			t.sent.Add(1)
		}
	}
	t.peers.Send(messages)
}

// receive processes a message from another member.
func (t *transport) receive(message *raftpb.Message) {
	if message.GetType() == raftpb.MsgApp {
		t.received.Add(1)
	}
	if t.disks.admit(message) {
		t.replica.Receive(message)
	}
}

// traffic returns the counts, and the condition of each connection.
func (t *transport) traffic() memberinfo.Traffic {
	all := memberinfo.Traffic{Sent: t.sent.Load(), Received: t.received.Load()}
	status := t.replica.Status()
	if status.Leader != 0 {
		all.LeaderSince = time.Now().Add(-time.Duration(t.replica.TicksSinceElection()) * t.tick)
	}
	for _, s := range t.peerStatus() {
		p := memberinfo.PeerTraffic{
			ID:   state.MemberID(s.ID),
			Last: s.RoundTrip, Mean: s.RoundTrips.Mean(), Deviation: s.RoundTrips.Deviation(), Min: s.RoundTrips.Min, Max: s.RoundTrips.Max,
			Answered: s.RoundTrips.Count, Lost: s.LostMessages,
			Connected: !s.Active.IsZero(), LastAnswer: s.LastAnswer, ClockAhead: s.ClockAhead,
		}
		p.Log = state.Index(progressOf(status, s.ID).Match)
		all.Peers = append(all.Peers, p)
	}
	return all
}
