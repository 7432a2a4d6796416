package member

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/consensus/successor"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// changes proposes changes of the membership, and checks that the cluster can afford them.
type changes struct {
	*node
	wasRemoved func() bool // reports whether the removal of this member is confirmed
}

// configure proposes a command together with the change of raft's configuration that it causes.
func (c changes) configure(ctx context.Context, command []byte, change memberinfo.Change) (state.Outcome, error) {
	if change.Vote == memberinfo.NoMember {
		if err := c.keepsData(ctx, change.Member); err != nil {
			return state.Outcome{}, err
		}
	}
	kind := map[memberinfo.Vote]raftpb.ConfChangeType{
		memberinfo.NoMember: raftpb.ConfChangeRemoveNode,
		memberinfo.Learner:  raftpb.ConfChangeAddLearnerNode,
		memberinfo.Voter:    raftpb.ConfChangeAddNode,
	}[change.Vote]
	out, err := c.replica.Configure(ctx, &raftpb.ConfChangeV2{
		Changes: []*raftpb.ConfChangeSingle{{Type: kind.Enum(), NodeId: proto.Uint64(uint64(change.Member))}},
		Context: command,
	})
	if err != nil && change == (memberinfo.Change{Member: c.self(), Vote: memberinfo.NoMember}) && c.wasRemoved() {
		return c.ownRemoval(), nil
	}
	return out, err
}

// ownRemoval returns the outcome of this member's removal without applying it. The others disconnect a member when they
// have applied its removal, so it may never learn of the commit. It then stops on their confirmation alone.
func (c changes) ownRemoval() state.Outcome {
	others := slices.DeleteFunc(c.view().MemberMessages(), func(m *pb.Member) bool { return m.ID == c.id })
	return state.Outcome{Response: &pb.MemberRemoveResponse{Header: &pb.ResponseHeader{}, Members: others}}
}

// changeMember removes or promotes a member. A refusal is an error.
func (c changes) changeMember(ctx context.Context, command state.Command) error {
	var change memberinfo.Change
	switch q := command.Request.(type) {
	case *pb.MemberRemoveRequest:
		change = memberinfo.Change{Member: state.MemberID(q.ID), Vote: memberinfo.NoMember}
	case *pb.MemberPromoteRequest:
		change = memberinfo.Change{Member: state.MemberID(q.ID), Vote: memberinfo.Voter}
	default:
		return fmt.Errorf("member: %T changes no member", command.Request)
	}
	command.Principal = state.Cluster
	encoded, err := command.Append(nil)
	if err != nil {
		return err
	}
	out, err := c.configure(ctx, encoded, change)
	if err == nil && out.Refusal != nil {
		err = out.Refusal
	}
	return err
}

// callCaughtUp is a call to the leader. Request: the id of a learner, 8 bytes,
// big endian. Response: empty, or an error.
const callCaughtUp = "caught-up"

// checkPromotion asks the leader whether a learner may be promoted.
func (c changes) checkPromotion(ctx context.Context, learner state.MemberID) error {
	local := func(ctx context.Context, body []byte) ([]byte, error) { return c.handleCaughtUp(ctx, c.id, body) }
	_, err := c.callLeader(ctx, callCaughtUp, binary.BigEndian.AppendUint64(nil, uint64(learner)), local)
	return err
}

func (c changes) handleCaughtUp(ctx context.Context, from uint64, body []byte) ([]byte, error) {
	if len(body) != 8 {
		return nil, fault.Malformed
	}
	learner, ready := binary.BigEndian.Uint64(body), successor.Learner.ReadyOnRequest
	if learner == from {
		// A learner rejects the membership requests of clients, so it asks for itself only after it has joined.
		ready = successor.Learner.ReadyAutomatically
	}
	return nil, c.awaitLearner(ctx, state.MemberID(learner), ready)
}

// awaitLearner returns nil if a learner is active, and ready accepts its position in this leader's log.
//
// The leader's view of a learner may be a tick or a heartbeat old. So awaitLearner retries for a few ticks, rather than
// reject a learner that has just caught up.
func (c changes) awaitLearner(ctx context.Context, learner state.MemberID, ready func(successor.Learner) bool) error {
	const ticks = 5
	for i := 0; ; i++ {
		s := c.replica.Status()
		if s.Role != replica.Leader {
			return fault.NotLeader
		}
		if slices.ContainsFunc(s.Progress, func(p replica.Progress) bool {
			return p.ID == uint64(learner) && p.Active && ready(learnerPosition(s, p))
		}) {
			return nil
		}
		if i == ticks {
			return fault.LearnerNotReady
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(c.tick):
		}
	}
}

func learnerPosition(s *replica.Status, p replica.Progress) successor.Learner {
	return successor.Learner{CaughtUp: p.CaughtUp, Match: p.Match, Commit: s.Commit}
}

// callHasData is a call to the leader. Request: the id of a voter, 8 bytes, big endian. Response: empty, or an error
// unless the voter has everything that was committed before the call.
const callHasData = "has-data"

// keepsData returns an error if removing a voter would leave no data-holding voter with all committed entries. That is
// checked only if there is a witness, because only then can a quorum include just one member with data.
func (c changes) keepsData(ctx context.Context, removed state.MemberID) error {
	view := c.view()
	own, known := view.Member(removed)
	if _, exists := view.Witness(); !exists || !known || own.Learner || own.Witness {
		return nil
	}
	for _, one := range view.Members() {
		if one.ID == removed || one.Learner || one.Witness {
			continue
		}
		if _, err := c.callLeader(ctx, callHasData, binary.BigEndian.AppendUint64(nil, uint64(one.ID)), c.handleHasData); err == nil {
			return nil
		}
	}
	return fault.OthersBehind
}

func (c changes) handleHasData(ctx context.Context, body []byte) ([]byte, error) {
	if len(body) != 8 {
		return nil, fault.Malformed
	}
	id := binary.BigEndian.Uint64(body)
	until := c.replica.Status().Commit
	for range 10 {
		s := c.replica.Status()
		switch {
		case s.Role != replica.Leader || c.witness:
			return nil, fault.NotLeader
		case id == s.ID || slices.ContainsFunc(s.Progress, func(p replica.Progress) bool { return p.ID == id && p.Active && p.Match >= until }):
			return nil, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(c.tick):
		}
	}
	return nil, fault.OthersBehind
}
