package leader

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// crowd returns the members that a text describes, one word each. The first letter is L for the
// leader, v for another voter, s for a spare, and l for a learner that is none. A number is for how
// many minutes a voter has been silent, or after how many minutes a spare replaces one.
func crowd(text string) (members []observedMember) {
	for i, word := range strings.Fields(text) {
		minutes := 0
		if len(word) > 1 {
			_, _ = fmt.Sscan(word[1:], &minutes)
		}
		d := time.Duration(minutes) * time.Minute
		m := observedMember{MemberHealth: MemberHealth{ID: state.MemberID(i + 1), Name: fmt.Sprint("m", i+1), Learner: word[0] == 's' || word[0] == 'l'}}
		switch word[0] {
		case 's':
			m.Spare, m.ready = d, time.Minute
		case 'n': // never started
			m.Name, m.silent = "", d
		case 'w': // a spare that is not ready
			m.Learner, m.Spare = true, d
		default:
			m.silent = d
		}
		members = append(members, m)
	}
	return members
}

func TestNextReplacement(t *testing.T) {
	for _, test := range []struct {
		what, members string
		plan          string
		due           string // the change
	}{
		{"all is well", "L v v s10", "", ""},
		{"a lost voter, not for long enough", "L v4 v s10", "m2 has not responded for 4m0s; m4 replaces it in 6m0s", ""},
		{"long enough", "L v10 v s10", "m2 has not responded for 10m0s; m4 replaces it in 0s", "remove m2"},
		{"after the removal", "L v s10", "", "promote m3"},
		{"two are lost: the longest first", "L v20 v30 v v s10", "m3 has not responded for 30m0s; m6 replaces it in 0s", "remove m3"},
		{"the second one has no spare", "L v20 v v v", "", ""},
		{"no spare", "L v20 v", "", ""},
		{"the spare is not ready", "L v20 v w10", "", ""},
		{"a learner that is no spare", "L v20 v l", "", ""},
		{"the most eager of two spares", "L v4 v s10 s5", "m2 has not responded for 4m0s; m5 replaces it in 1m0s", ""},
		{"an even number", "L v v v s10", "", "promote m5"},
		{"an even number, one is lost", "L v20 v v s10", "", "promote m5"},
		{"an even number without a spare", "L v20 v v", "", ""},
		{"a voter that has never started", "L n20 v s10", "", ""},
		{"a single voter", "L s10", "", ""},
	} {
		step := nextReplacement(crowd(test.members), 1)
		due := ""
		if step.due && step.lost.ID != 0 {
			due = "remove " + step.lost.Name
		} else if step.due {
			due = "promote " + step.spare.Name
		}
		if step.plan() != test.plan || due != test.due {
			t.Errorf("%s: %q, %q; want %q, %q", test.what, step.plan(), due, test.plan, test.due)
		}
	}
}

// Whatever is lost, a step never changes the size of the quorum, and members that were a quorum
// without the lost one are a quorum afterwards.
func TestNextReplacement_KeepsTheQuorum(t *testing.T) {
	steps := 0
	for voters := 1; voters <= 7; voters++ {
		for lost := range 1 << voters {
			if lost&1 != 0 {
				continue // the leader
			}
			text := "L"
			for i := 1; i < voters; i++ {
				text += map[bool]string{true: fmt.Sprint(" v", 10+i), false: " v"}[lost>>i&1 != 0]
			}
			step := nextReplacement(crowd(text+" s10 s10"), 1)
			if !step.due {
				continue
			}
			steps++
			after := voters + 1
			if step.lost.ID != 0 {
				after = voters - 1
			}
			if after/2+1 != voters/2+1 {
				t.Errorf("%s: of %d voters, %d are needed; after the step, %d of %d", text, voters, voters/2+1, after/2+1, after)
			}
			if step.lost.ID != 0 && lost>>(step.lost.ID-1)&1 == 0 {
				t.Errorf("%s: removes %s, which answers", text, step.lost.Name)
			}
		}
	}
	if steps < 50 {
		t.Errorf("only %d steps", steps)
	}
}

// replaceable is a cluster whose members the test controls.
type replaceable struct {
	*cluster
	lost    map[state.MemberID]bool
	changes string
	failing bool // there is no quorum
}

func (c *replaceable) barrier(context.Context) error {
	if c.failing {
		return context.DeadlineExceeded
	}
	return nil
}

func (c *replaceable) health(context.Context) (all []MemberHealth) {
	for _, m := range c.machine.View().Members() {
		h := MemberHealth{ID: m.ID, Name: fmt.Sprint("m", m.ID), Learner: m.Learner, Answers: !c.lost[m.ID], CaughtUp: true}
		if m.Learner {
			h.Spare = time.Minute
		}
		all = append(all, h)
	}
	return all
}

func (c *replaceable) change(ctx context.Context, command state.Command) error {
	if c.failing {
		c.t.Error("a change without a quorum")
	}
	switch q := command.Request.(type) {
	case *pb.MemberRemoveRequest:
		c.changes += fmt.Sprintf("-%d ", q.ID)
	case *pb.MemberPromoteRequest:
		c.changes += fmt.Sprintf("+%d ", q.ID)
	}
	return c.propose(ctx, command)
}

// lead runs the task for a term.
func (c *replaceable) lead(t *testing.T, d time.Duration) {
	t.Helper()
	a := NewAutopilot(nil)
	a.View, a.Propose, a.Log = c.machine.View, c.propose, slog.New(slog.DiscardHandler)
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	_ = Replacement{Autopilot: a, Self: 1, Members: c.health, Change: c.change, Barrier: c.barrier}.Run(ctx, c.term)
	if len(a.Plans()) != 0 {
		t.Errorf("a former leader has plans: %v", a.Plans())
	}
}

func TestReplacement_IsFinishedByTheNextLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &replaceable{cluster: newCluster(t, 3), lost: map[state.MemberID]bool{2: true}}
		c.raiseFormat()
		c.lead(t, 50*time.Second)
		c.lead(t, 50*time.Second) // the time counts anew: this leader may be the one that was cut off
		if c.changes != "" {
			t.Fatalf("changed %s", c.changes)
		}

		// The first leader crashes after the removal.
		if err := c.change(t.Context(), state.Command{Kind: state.MemberRemove, Request: &pb.MemberRemoveRequest{ID: 2}}); err != nil {
			t.Fatal(err)
		}
		c.lead(t, 10*time.Second)
		if c.changes != "-2 +4 " {
			t.Errorf("changed %s", c.changes)
		}
	})
}

func TestReplacement_ReplacesAtOnceAndRecordsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &replaceable{cluster: newCluster(t, 3), lost: map[state.MemberID]bool{3: true}, failing: true}
		c.raiseFormat()
		c.lead(t, 2*time.Minute)
		c.failing = false
		c.lead(t, time.Minute+time.Second/2)
		if c.changes != "-3 +4 " {
			t.Errorf("changed %s", c.changes)
		}
		var titles []string
		for _, e := range c.machine.View().ClusterEvents() {
			titles = append(titles, e.Kind+": "+e.Title)
		}
		if got := strings.Join(titles, "; "); got != "replace-member: m4 replaces m3; promote-spare: m4 gets a vote" {
			t.Errorf("recorded %s", got)
		}
	})
}

func TestReplacement_CountsSilenceUnderEarlierLeaders(t *testing.T) {
	for unreached, due := range map[time.Duration]bool{0: false, time.Minute: false, time.Hour: true} {
		members := observeMembers(nil, []MemberHealth{
			{ID: 1, Name: "m1", Answers: true},
			{ID: 2, Name: "m2", Answers: true},
			{ID: 3, Name: "m3", Unreached: unreached},
			{ID: 4, Name: "m4", Answers: true, Learner: true, CaughtUp: true, Spare: time.Hour},
		}, steadyTime)
		if step := nextReplacement(members, 1); step.due != due {
			t.Errorf("after %v: %+v", unreached, step)
		}
	}
}
