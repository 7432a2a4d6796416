package member

import (
	"context"
	"errors"
	"io"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/base/build"
	"github.com/kvorum/kvorum/internal/rules/health"
	"github.com/kvorum/kvorum/peer"
	"github.com/kvorum/kvorum/state"
)

// openPeers creates the connections to other members. The replica must be open,
// because it numbers this run.
func (m *Member) openPeers() (err error) {
	o := *m.o.Peers
	o.Cluster, o.ID, o.Incarnation = m.o.Cluster, m.o.ID, m.replica.Incarnation()
	o.Version = build.ServerVersion
	o.Deliver = m.receive
	o.Unreachable = m.replica.ReportUnreachable
	o.ProcessEnded = m.replica.ReportEnded
	o.SnapshotSent = m.replica.ReportSnapshot
	o.WriteSnapshot = m.writeSnapshot
	o.SnapshotReceived = m.takeSnapshot
	o.Leader = func() uint64 {
		if s := m.replica.Status(); s.LeaderActive {
			return s.Leader
		}
		return 0
	}
	o.RemovalReported = func() { notify(m.removalReported) }
	m.identifyPeers(&o)
	o.Metrics, o.Logger = m.o.Metrics, m.o.Log
	m.peers, err = peer.New(o)
	if err != nil {
		return err
	}
	m.Handle(callCaughtUp, m.handleCaughtUp)
	m.Handle(callChosen, m.handleChosen)
	m.Handle(callHasData, m.handleHasData)
	m.Handle(callScrub, m.handleScrub)
	m.Handle(health.CallFacts, m.handleFacts)
	m.Handle(health.CallCondition, m.handleCondition)
	m.peers.Handle(callReach, m.handleReach)
	m.peers.Handle(callChecksums, m.handleChecksums)
	m.peers.Handle(callFormat, m.handleFormat)
	m.peers.Handle(callHistory, m.handleHistory)
	m.peers.Handle(callRenew, m.renewals.handle)
	m.peers.Handle(callRemaining, m.remainders.handle)
	members := membershipOf(m.machine.View())
	if members.Index == 0 {
		for _, one := range m.o.Others {
			members.Members = append(members.Members, peer.Member{ID: uint64(one.ID), URLs: one.PeerURLs})
		}
	}
	m.peers.SetMembership(members)
	return nil
}

// membershipOf returns the members and the removed members of a view.
func membershipOf(v *state.View) peer.Membership {
	ms := peer.Membership{Index: uint64(v.Index)}
	for _, one := range v.Members() {
		ms.Members = append(ms.Members, peer.Member{ID: uint64(one.ID), URLs: one.PeerURLs})
	}
	for _, id := range v.RemovedMembers() {
		ms.Removed = append(ms.Removed, uint64(id))
	}
	return ms
}

// transport sends the replica's messages. There are none before Run.
type transport struct{ m *Member }

func (t transport) Send(messages []*raftpb.Message) {
	if t.m.peers == nil {
		return
	}
	for _, message := range messages {
		if message.GetType() == raftpb.MsgApp {
			t.m.traffic.sent.Add(1)
		}
	}
	t.m.peers.Send(messages)
}

// receive processes a message from another member.
func (m *Member) receive(message *raftpb.Message) {
	if message.GetType() == raftpb.MsgApp {
		m.traffic.received.Add(1)
	}
	m.replica.Receive(message)
}

// connected reports whether a member can be reached.
func (m *Member) connected(id uint64) bool { return m.peers != nil && m.peers.Connected(id) }

// writeSnapshot writes a snapshot for a member that is behind the log.
func (m *Member) writeSnapshot(ctx context.Context, index uint64, w io.Writer) (*raftpb.SnapshotMetadata, error) {
	s, err := m.machine.Snapshot()
	if err != nil {
		return nil, err
	}
	s.ForWitness = m.isWitness(state.MemberID(peer.Receiver(ctx)))
	members := &raftpb.ConfState{}
	err = proto.Unmarshal(s.Configuration, members)
	if err == nil {
		began := time.Now()
		err = s.Write(w)
		m.metrics.snapshotSeconds.Observe(time.Since(began).Seconds())
	}
	if err := errors.Join(err, s.Close()); err != nil {
		return nil, err
	}
	return &raftpb.SnapshotMetadata{
		Index: proto.Uint64(uint64(s.Index)), Term: proto.Uint64(uint64(s.Term)), ConfState: members,
	}, nil
}

// takeSnapshot passes a received snapshot to the replica if it is valid. It also
// removes snapshots that were never restored and are out of date.
func (m *Member) takeSnapshot(message *raftpb.Message, file string) error {
	if err := m.received.drop(m.machine.View().Index); err != nil {
		return err
	}
	if err := m.received.check(m.machine, message.GetSnapshot().GetMetadata(), file); err != nil {
		return errors.Join(err, m.o.FS.Remove(file))
	}
	m.replica.Step(message)
	return nil
}
