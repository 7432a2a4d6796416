package member

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// callChosen tells a member that an operator moves leadership to it. Request and response: empty.
const callChosen = "chosen"

// chosenTimeout limits a callChosen call. A member that needs longer is unlikely to take over leadership.
const chosenTimeout = 2 * time.Second

// newHandover connects the task that decides hand-overs to the replica and the peers. It calls prepare before each
// transfer.
func newHandover(s survey, autopilot *leader.Autopilot, prepare func(context.Context)) *leader.Handover {
	t := transfers{s.node, prepare}
	return &leader.Handover{
		Autopilot: autopilot, Self: s.self(), Tick: s.tick,
		Voters: s.voters, Succession: t.succession, Transfer: t.transfer, Notify: t.notifyChosen,
		Connected: func(id state.MemberID) bool { return s.connected(uint64(id)) },
	}
}

// transfers carries out the decisions of leader.Handover.
type transfers struct {
	*node
	prepare func(context.Context)
}

func (t transfers) succession() leader.Succession {
	s := t.replica.Status()
	if s.Role != replica.Leader {
		return leader.Succession{}
	}
	return leader.Succession{Term: state.Term(s.Term), Voters: s.Voters, Successor: s.Successor}
}

func (t transfers) transfer(ctx context.Context, to state.MemberID) error {
	switch {
	case t.replica.Status().Leader != t.id:
		return fault.NotLeader
	case to == t.self():
		return nil
	}
	t.prepare(ctx)
	return t.replica.TransferLeader(ctx, uint64(to))
}

func (t transfers) notifyChosen(ctx context.Context, to state.MemberID) {
	ctx, cancel := context.WithTimeout(ctx, chosenTimeout)
	defer cancel()
	_, _ = t.call(ctx, to, callChosen, nil) // if it fails, the cluster event has the same effect
}
