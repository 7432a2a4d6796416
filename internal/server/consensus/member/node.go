package member

import (
	"context"
	"log/slog"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// node is what the parts of a member have in common: its ID, its state machine, its replica and its peers. It knows
// none of the parts.
//
// All fields are immutable after Open. The replica and the peers call back into the parts, so they are opened last: a
// part must not use them in its constructor.
type node struct {
	id              uint64
	witness         bool
	tick            time.Duration
	electionTimeout time.Duration // time without a heartbeat after which followers start an election
	log             *slog.Logger

	machine *state.Machine
	replica *replica.Replica[state.Outcome]
	peers   *peer.Peers // nil without Options.Peers, even if the state has other members
}

func (n *node) self() state.MemberID { return state.MemberID(n.id) }

func (n *node) view() *state.View { return n.machine.View() }

func (n *node) isWitness(id state.MemberID) bool {
	one, known := n.view().Member(id)
	return known && one.Witness
}

// propose proposes a command of this member. A refusal is an error.
func (n *node) propose(ctx context.Context, c state.Command) error {
	c.Principal = state.Cluster
	command, err := c.Append(nil)
	if err != nil {
		return err
	}
	out, err := n.replica.Propose(ctx, command)
	if err == nil && out.Refusal != nil {
		err = out.Refusal
	}
	return err
}

// awaitReplay returns once the replica has recovered, or with the error of ctx.
func (n *node) awaitReplay(ctx context.Context) error {
	for s := n.replica.Status(); s.Recovery != replica.Recovered; s = n.replica.Status() {
		select {
		case <-s.RecoveryChanged():
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// connected reports whether a member can be reached.
func (n *node) connected(id uint64) bool { return n.peers != nil && n.peers.Connected(id) }

// peerStatus returns the status of the connections to the other members.
func (n *node) peerStatus() []peer.Status {
	if n.peers == nil {
		return nil
	}
	return n.peers.Status()
}

// reachableSince returns when the connection to a member was opened, or the zero time if there is none.
func (n *node) reachableSince(id state.MemberID) time.Time {
	for _, s := range n.peerStatus() {
		if s.ID == uint64(id) {
			return s.Active
		}
	}
	return time.Time{}
}

// leaderTries is the number of attempts that callLeader makes if the member called is no longer the leader.
const leaderTries = 3

// callLeader calls a method of the leader. If that is this member, it calls local.
func (n *node) callLeader(ctx context.Context, method string, body []byte, local func(context.Context, []byte) ([]byte, error)) (response []byte, err error) {
	for range leaderTries {
		s := n.replica.Status()
		switch s.Leader {
		case 0:
			return nil, fault.NoLeader
		case s.ID:
			return local(ctx, body)
		}
		response, err = n.call(ctx, state.MemberID(s.Leader), method, body)
		if fault.Of(err) != fault.NotLeader {
			break
		}
	}
	return response, err
}

// call calls a method of another member.
func (n *node) call(ctx context.Context, to state.MemberID, method string, body []byte) ([]byte, error) {
	if n.peers == nil {
		return nil, fault.MemberNotFound
	}
	return n.peers.Call(ctx, uint64(to), method, body)
}

// handle registers a method that other members can call. It must be called before Run.
func (n *node) handle(method string, h func(context.Context, []byte) ([]byte, error)) {
	if n.peers != nil {
		n.peers.Handle(method, func(ctx context.Context, _ uint64, body []byte) ([]byte, error) { return h(ctx, body) })
	}
}
