package leader

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Autopilot is the state shared by Replacement, Handover and Space, the tasks that automate an operator's work. They
// announce each action in advance as a Plan, and record it as a cluster event.
type Autopilot struct {
	View    func() *state.View
	Propose func(ctx context.Context, command state.Command) error
	Clock   Clock
	Log     *slog.Logger

	mu struct {
		sync.Mutex
		settings AutopilotSettings
		plans    map[Action]Plan
		chosen   time.Time // when an operator last chose this member as the leader
	}
	actions *metric.Family[metric.Counter]
}

// AutopilotSettings can be changed at any time.
type AutopilotSettings struct {
	Off             bool
	QuotaBytes      int64 // storage quota; negative: no quota
	RequestBytesMax int64 // size of the largest request
	CompactsEarly   bool  // compact old history instead of refusing writes
}

// Action is something that the autopilot does. It is also the kind of the event that records it.
type Action string

const (
	Replace    Action = "replace-member"
	Promote    Action = "promote-spare"
	MoveLeader Action = "move-leader"
	ClearAlarm Action = "clear-alarm"

	// These are recorded as events, but never announced as a Plan.
	CompactEarly Action = "compact-early"
	RefuseWrites Action = "refuse-writes"

	// RaiseFormat appears only in a Plan, which says why Upgrade cannot raise the data format.
	RaiseFormat Action = "raise-format"
)

// Plan is what the autopilot is going to do, or why it cannot.
type Plan struct {
	Action Action
	Member state.MemberID // the member that the plan concerns; 0: none
	Text   string
}

// repeatedAfter is the minimum time between two events with the same action and title, so that a recurring action does
// not displace all other events.
const repeatedAfter = time.Hour

// NewAutopilot returns an Autopilot that counts its actions in r. The caller sets the exported fields.
func NewAutopilot(r *metric.Registry) *Autopilot {
	return &Autopilot{
		Clock:   systemClock{},
		actions: r.Counters("kvorum_autopilot_actions_total", "Actions that the autopilot has taken while this member was the leader.", "action"),
	}
}

// Set changes the settings.
func (a *Autopilot) Set(s AutopilotSettings) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.settings = s
}

// Settings returns the settings.
func (a *Autopilot) Settings() AutopilotSettings {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.settings
}

// Plans returns what the autopilot is going to do. Only the leader has plans.
func (a *Autopilot) Plans() []Plan {
	a.mu.Lock()
	defer a.mu.Unlock()
	var all []Plan
	for _, action := range slices.Sorted(maps.Keys(a.mu.plans)) {
		all = append(all, a.mu.plans[action])
	}
	return all
}

// plan announces an action. An empty text withdraws it.
func (a *Autopilot) plan(action Action, member state.MemberID, text string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if text == "" {
		delete(a.mu.plans, action)
		return
	}
	if a.mu.plans == nil {
		a.mu.plans = map[Action]Plan{}
	}
	a.mu.plans[action] = Plan{action, member, text}
}

// every calls check once per interval until ctx ends, unless the autopilot is off. The plans for actions are withdrawn
// while the autopilot is off, and on return.
func (a *Autopilot) every(ctx context.Context, interval time.Duration, check func(), actions ...Action) error {
	return a.everyOrWhen(ctx, interval, nil, check, actions...)
}

// everyOrWhen is like every, but also calls check when it receives from wake.
func (a *Autopilot) everyOrWhen(ctx context.Context, interval time.Duration, wake <-chan struct{}, check func(), actions ...Action) error {
	withdraw := func() {
		for _, action := range actions {
			a.plan(action, 0, "")
		}
	}
	defer withdraw()
	for {
		a.Clock.Wait(ctx, interval, wake)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case a.Settings().Off:
			withdraw()
		default:
			check()
		}
	}
}

// record proposes a cluster event for an action.
func (a *Autopilot) record(ctx context.Context, term state.Term, action Action, title, text string) error {
	now := a.Clock.Now().UnixMilli()
	return a.Propose(ctx, state.Command{Kind: state.Timestamp, Term: term, Request: &commandpb.TimestampRequest{
		Time: now, Events: []*state.ClusterEvent{{Time: now, Kind: string(action), Title: title, Text: text}},
	}})
}

// obeyTimeout limits how long Obey waits for its event to be applied: the operator may be transferring leadership
// because the leader's disk hangs.
const obeyTimeout = time.Second

// Obey records a cluster event for an operator's leadership transfer, which suspends transfers for priority or disk
// speed for moveLeaderPause. The caller must also have the target call Chosen: see sinceMove.
func (a *Autopilot) Obey(ctx context.Context, term state.Term, to state.MemberID) {
	recording, cancel := context.WithTimeout(ctx, obeyTimeout)
	defer cancel()
	err := a.record(recording, term, MoveLeader, a.moveTitle(to), "An operator has moved it.")
	if err != nil && ctx.Err() == nil {
		a.Log.Warn("could not record that leadership was moved manually, so it may move again after the next election", "error", err)
	}
}

func (a *Autopilot) moveTitle(to state.MemberID) string {
	return nameOf(a.View(), to) + " takes over leadership"
}

// Chosen notes that an operator moves leadership to this member. It has the effect of Obey on this process only.
func (a *Autopilot) Chosen() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.chosen = a.Clock.Now()
}

// sinceMove returns how long ago an operator or a slow disk last moved leadership.
//
// A move reaches this member in two ways, and neither suffices. The cluster event survives restarts and elections, but
// needs working disks. The call of Chosen does not, but reaches only one process.
func (a *Autopilot) sinceMove() time.Duration {
	a.mu.Lock()
	chosen := a.mu.chosen
	a.mu.Unlock()
	return min(a.Clock.Now().Sub(chosen), a.since(a.last(MoveLeader)))
}

// did counts and logs a completed action. It records an event unless the same title was recorded within repeatedAfter.
func (a *Autopilot) did(ctx context.Context, term state.Term, action Action, title, text string) {
	a.count(action, title, text)
	if last := a.last(action); last.GetTitle() == title && a.since(last) < repeatedAfter {
		return
	}
	if err := a.record(ctx, term, action, title, text); err != nil && ctx.Err() == nil {
		a.Log.Debug("could not record an event", "error", err)
	}
}

func (a *Autopilot) count(action Action, title, text string) {
	a.actions.With(string(action)).Inc()
	a.Log.Info("autopilot: "+title, "action", action, "reason", text)
}

// last returns the last event that records an action, in any term, or nil.
func (a *Autopilot) last(action Action) *state.ClusterEvent {
	for _, e := range slices.Backward(a.View().ClusterEvents()) {
		if e.Kind == string(action) {
			return e
		}
	}
	return nil
}

// since returns the age of e. A nil event counts as very old, and so does an event dated far in the future by a wrong
// clock.
func (a *Autopilot) since(e *state.ClusterEvent) time.Duration {
	return a.Clock.Now().Sub(time.UnixMilli(e.GetTime())).Abs()
}
