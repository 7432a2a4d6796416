package leader

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Timeline records when revisions were made, and what happens to the cluster. While there are no changes, it
// proposes nothing.
type Timeline struct {
	Interval time.Duration // time between two timestamps; default 1 s
	Self     state.MemberID

	View      func() *state.View
	Reachable func(state.MemberID) bool

	// Leaderless returns how long the cluster had no leader before the given term, or 0 if that is unknown.
	Leaderless func(ctx context.Context, term state.Term) time.Duration

	Propose func(ctx context.Context, command state.Command) error
	Log     *slog.Logger
}

// leaderlessMin is the shortest time without a leader that is recorded as an event. An election takes less.
const leaderlessMin = 5 * time.Second

// leaderlessAsks is for how many intervals a new leader retries Leaderless. The members that know the
// result may not be connected at once.
const leaderlessAsks = 30

// silentIntervals is for how many intervals a member may be unreachable before that is an event.
const silentIntervals = 5

// Run is the task that records timestamps and cluster events.
func (t Timeline) Run(ctx context.Context, term state.Term) error {
	ticker := time.NewTicker(cmp.Or(t.Interval, time.Second))
	defer ticker.Stop()
	last := t.View()
	silent := map[state.MemberID]int{} // intervals without a response
	var events []*state.ClusterEvent
	event := func(kind, text, title string, args ...any) {
		events = append(events, &state.ClusterEvent{Time: time.Now().UnixMilli(), Kind: kind, Title: fmt.Sprintf(title, args...), Text: text})
	}
	asks := leaderlessAsks
	for first := true; ; first = false {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
		view := t.View()
		if first { // deferred to the first tick, because a new member has no name yet
			event("leader", fmt.Sprintf("Term %d", term), "%s is the leader", nameOf(view, t.Self))
			observeInitialMembers(last, event)
			recallSilence(view, silent)
		}
		if asks > 0 {
			asks--
			if d := t.Leaderless(ctx, term); d > 0 {
				asks = 0
				if d >= leaderlessMin {
					event("leader", "Nothing could be written: too few members responded, or none won an election.", "%v without a leader", d.Round(time.Second))
				}
			}
		}
		observe(last, view, event)
		t.observeSilence(view, silent, event)
		last = view

		_, stamped := view.Timestamp()
		clock := state.Clock{View: view, Now: time.Now().UnixMilli()}
		unchanged := stamped == view.Revision && len(events) == 0 && !clock.WentBack()
		if unchanged {
			continue
		}
		q := &commandpb.TimestampRequest{Time: clock.Now, Events: events}
		if err := t.Propose(ctx, state.Command{Kind: state.Timestamp, Term: term, Request: q}); err != nil {
			if ctx.Err() == nil {
				t.Log.Debug("could not record a timestamp", "error", err)
			}
			events = events[max(0, len(events)-eventsMax):]
			continue
		}
		events = nil
	}
}

// eventsMax is how many events wait while the cluster accepts no commands.
const eventsMax = 50

func nameOf(v *state.View, id state.MemberID) string {
	if m, ok := v.Member(id); ok && m.Name != "" {
		return m.Name
	}
	return hex(id)
}

// observeInitialMembers reports the members of a new cluster that published their names before the leader took its
// first view, and which a comparison of views would therefore miss.
func observeInitialMembers(first *state.View, event func(kind, text, title string, args ...any)) {
	if len(first.ClusterEvents()) > 0 {
		return
	}
	for _, m := range first.Members() {
		if m.Name != "" {
			event("member", "", titleJoined, m.Name)
		}
	}
}

// observe reports what has changed between two views.
func observe(before, now *state.View, event func(kind, text, title string, args ...any)) {
	for _, m := range now.Members() {
		was, _ := before.Member(m.ID)
		switch {
		case m.Name != "" && was.Name == "":
			event("member", "", titleJoined, m.Name)
		case was.Learner && !m.Learner:
			event("member", "It had caught up.", "%s is a voting member", nameOf(now, m.ID))
		}
	}
	for _, m := range before.Members() {
		if _, remains := now.Member(m.ID); !remains {
			event("member", "", "%s was removed", nameOf(before, m.ID))
		}
	}
	alarms := func(v, other *state.View, title string) {
		for _, a := range v.Alarms(pb.AlarmType_NONE) {
			same := func(b *pb.AlarmMember) bool { return a.Alarm == b.Alarm && a.MemberID == b.MemberID }
			if !slices.ContainsFunc(other.Alarms(pb.AlarmType_NONE), same) {
				event("alarm", "", title, a.Alarm, nameOf(v, state.MemberID(a.MemberID)))
			}
		}
	}
	alarms(now, before, "Alarm %s of %s")
	alarms(before, now, "Alarm %s of %s was cleared")
	if on := now.Users().Enabled(); on != before.Users().Enabled() {
		event("auth", "", "Authentication was %s", map[bool]string{true: "enabled", false: "disabled"}[on])
	}
	if before.Following() && !now.Following() {
		event("follow", "Clients can write here.", "The cluster no longer follows %s", before.Follow().Source)
	}
}

// The titles of the events that show whether a member is silent.
const (
	titleJoined = "%s has joined"
	titleSilent = "%s does not answer"
	titleBack   = "%s answers again"
)

// recallSilence marks the members that an earlier leader has reported as silent, so that their return is an event.
func recallSilence(v *state.View, silent map[state.MemberID]int) {
	for _, m := range v.Members() {
		gone, back := fmt.Sprintf(titleSilent, m.Name), fmt.Sprintf(titleBack, m.Name)
		for _, e := range v.ClusterEvents() {
			switch e.Title {
			case gone:
				silent[m.ID] = silentIntervals
			case back, fmt.Sprintf(titleJoined, m.Name): // a replacement may have the same name
				delete(silent, m.ID)
			}
		}
	}
}

// observeSilence reports members that stop responding, or respond again.
func (t Timeline) observeSilence(v *state.View, silent map[state.MemberID]int, event func(kind, text, title string, args ...any)) {
	for _, m := range v.Members() {
		if m.Name == "" { // a member without a name has not started yet
			continue
		}
		if m.ID != t.Self && !t.Reachable(m.ID) {
			if silent[m.ID]++; silent[m.ID] == silentIntervals {
				event("member", "", titleSilent, m.Name)
			}
			continue
		}
		if silent[m.ID] >= silentIntervals {
			event("member", "", titleBack, m.Name)
		}
		delete(silent, m.ID)
	}
}
