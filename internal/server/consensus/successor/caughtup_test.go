package successor

import "testing"

func TestCommits_AllowALagOfOneElectionTimeout(t *testing.T) {
	var c Commits
	if c.CaughtUp(1) {
		t.Error("a follower is caught up before anything is known")
	}
	for tick := range uint64(25) {
		c.Tick(100*tick, 10)
		if c.CaughtUp(0) {
			t.Fatalf("tick %d: a follower without entries is caught up", tick)
		}
	}
	if !c.CaughtUp(1500) || c.CaughtUp(1499) {
		t.Errorf("the limit is not entry 1500: %v", c)
	}
}

func TestLearner_Ready(t *testing.T) {
	for _, test := range []struct {
		learner                  Learner
		onRequest, automatically bool
	}{
		{Learner{CaughtUp: true, Match: 1, Commit: 5000}, true, true},
		{Learner{Match: 90_000, Commit: 100_000}, true, false},
		{Learner{Match: 89_999, Commit: 100_000}, false, false},
		{Learner{Match: 1000, Commit: 2000}, false, false},
		{Learner{Match: 0, Commit: 5}, false, false}, // it still waits for the data of a restored cluster
	} {
		if l := test.learner; l.ReadyOnRequest() != test.onRequest || l.ReadyAutomatically() != test.automatically {
			t.Errorf("%+v: on request %v, automatically %v", l, l.ReadyOnRequest(), l.ReadyAutomatically())
		}
	}
}
