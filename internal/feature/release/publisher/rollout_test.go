package publisher

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/poll"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestRollout_AdvancesInStages(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1 b=1")
		m1, m2, m3 := f.follow("m1"), f.follow("m2"), f.follow("m3", "canary")
		wantError(t, f.start("a=2", "1,tag=other")(), "selects no machine")
		end := f.start("a=2", "tag=canary,50%")
		const before, after = "a=1 b=1", "a=1 b=1,a=2"
		histories := func() [3]string { return [3]string{m1.history(), m2.history(), m3.history()} }
		equal(t, histories(), [3]string{before, before, after})
		time.Sleep(5 * time.Second)
		equal(t, histories(), [3]string{after, before, after})
		equal(t, f.content(), before)
		must(t, end())
		equal(t, histories(), [3]string{after, after, after})
		equal(t, f.content(), "a=2")
	})
}

func TestRollout_StopsAtTheFirstFailure(t *testing.T) {
	for value, want := range map[string]machines.Outcome{"invalid": machines.Rejected, "sick": machines.Broken} {
		withFolder(t, func(t *testing.T, f fixture) {
			f.publish("a=1")
			m1, m2 := f.follow("m1"), f.follow("m2")
			err := f.start("a="+value, "1,100%")()
			wantError(t, err, "stage 1 of 2: m1: a is "+value)
			failure, _ := errors.AsType[*RolloutError](err)
			equal(t, failure.Progress.Machines[0].Outcome, want)
			equal(t, failure.Progress.Machines[1].Outcome, machines.Pending)
			equal(t, m1.history(), "a=1,a="+value+",a=1")
			equal(t, m2.history(), "a=1")
			wantError(t, f.rollBack(2), "never promoted")
		})
	}
}

// The observation ends before the report of the machine expires.
func TestRollout_FailsIfAMachineIsCutOff(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		var isCut atomic.Bool
		remote := f
		remote.Store = f.store.Client(func(c memstore.Call) error {
			if isCut.Load() {
				return failover.ErrUnavailable
			}
			return c.Execute()
		})
		m1, m2 := remote.follow("m1"), f.follow("m2")
		end := f.start("a=sick", "1,100%")
		isCut.Store(true)
		wantError(t, end(), "m1: it has stopped reporting")
		equal(t, m1.history(), "a=1,a=sick,a=1")
		equal(t, m2.history(), "a=1")
	})
}

func TestRollout_ExcludesOtherChanges(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		m := f.follow("m")
		end := f.start("a=2", "1:1m")
		time.Sleep(2 * LockTTL)
		wantError(t, f.start("a=3", "")(), "is being rolled out")
		_, err := f.Abort(t.Context(), "bob", 0)
		must(t, err)
		wantError(t, end(), "aborted by bob")

		// The machine watches the folder and the rollout independently. If it learned of the failure before the edit, it would
		// correctly return to a=1 in between. Slow writes of the publisher exclude that order.
		f.Store = f.store.Client(func(c memstore.Call) error {
			if c.Writes() {
				time.Sleep(time.Millisecond)
			}
			return c.Execute()
		})
		end = f.start("a=4", "1")
		f.store.Write(txn.Put("/c/a", []byte("edit"), 0))
		wantError(t, end(), "changed concurrently")
		equal(t, m.history(), "a=1,a=2,a=1,a=4,a=edit")
		equal(t, f.statuses(), "failed aborted released")
	})
}

func recoveries(t *testing.T, err error) string {
	t.Helper()
	failure, ok := errors.AsType[*RolloutError](err)
	if !ok {
		t.Fatalf("got the error %v, want a failed rollout", err)
	}
	return fmt.Sprint(failure.Recoveries)
}

func TestRollout_RetriesOnTheMachineThatFailed(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		m1, m2, m3 := f.follow("m1"), f.follow("m2"), f.follow("m3")
		for range 3 {
			equal(t, recoveries(t, f.start("a=fatal", "1,100%")()), "[{m1 /c/ failed the service is down}]")
		}
		equal(t, m2.history(), "a=1")
		must(t, f.start("a=2", "1")()) // other changes avoid m1

		m1.stop()
		wantError(t, f.start("a=fatal", "1,100%")(), `release 4 has tried the same changes on "m1"`)
		p := f.propose("a=fatal", "1,100%")
		p.Elsewhere = true
		_, err := f.Publish(t.Context(), p)
		wantError(t, err, "m2: the service is down")
		equal(t, m3.history(), "a=1,a=2")
	})
}

func TestRollout_RetriesElsewhereAfterAMachineHasLeft(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		m1 := f.follow("m1")
		f.follow("m2")
		end := f.start("a=2", "1,100%")
		m1.stop()
		wantError(t, end(), "m1: it has stopped reporting")
		must(t, f.start("a=2", "1,100%")())
	})
}

func TestRollout_ExcusesOnlyOneDeparture(t *testing.T) {
	for name, departures := range map[string][][]string{ // by attempt
		"of two machines in turn": {{"m1"}, {"m2"}},
		"of one machine twice":    {{"m1"}, {"m1"}},
		"of two machines at once": {{"m1", "m2"}},
	} {
		t.Run(name, func(t *testing.T) {
			withFolder(t, func(t *testing.T, f fixture) {
				f.publish("a=1")
				spared, stages := f.follow("m3"), fmt.Sprint(len(departures[0]), ",100%")
				for _, names := range departures {
					var leaving []*agent
					for _, name := range names {
						leaving = append(leaving, f.follow(name))
					}
					end := f.start("a=2", stages)
					for _, m := range leaving {
						m.stop()
					}
					wantError(t, end(), "it has stopped reporting")
				}
				wantError(t, f.start("a=2", stages)(), "has tried the same changes")
				equal(t, spared.history(), "a=1")
			})
		})
	}
}

func TestRollout_NeverToleratesAPanic(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		f.follow("m1")
		go func() {
			defer func() { _ = recover() }()
			_ = subscriber.Follow(t.Context(), f.shared(), release.Machine{Name: "m2"}, subscriber.Handler{Apply: func(_ context.Context, c release.Content) error {
				if c.Candidate {
					panic("division by zero")
				}
				return nil
			}})
		}()
		time.Sleep(time.Second)
		_, err := f.startTolerant("a=2", "1,100%", "1")()
		wantError(t, err, "m2: its process has panicked")
		time.Sleep(restartMax)
		must(t, f.start("a=3", "100%")()) // m2 has fallen silent
	})
}

func TestRollout_RemembersAnErrorWhenTheMachineLeavesDuringARetry(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		m1 := f.follow("m1")
		f.follow("m2")
		wantError(t, f.start("a=sick", "1,100%")(), "m1: a is sick")
		end := f.start("a=sick", "1,100%")
		m1.stop()
		wantError(t, end(), "m1: it has stopped reporting")
		wantError(t, f.start("a=sick", "1,100%")(), `has tried the same changes on "m1"`)
	})
}

func TestRollout_DoesNotTakeAHangingMachineForRecovered(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		f.follow("a")
		f.run(subscriber.Handler{Apply: func(ctx context.Context, c release.Content) error {
			if c.Candidate {
				<-ctx.Done()
			}
			return ctx.Err()
		}})
		equal(t, recoveries(t, f.start("a=invalid", "100%")()), "[{a /c/ recovered } {m /c/ unconfirmed }]")
	})
}

func TestSelector_PrefersReadersOfAChangedKey(t *testing.T) {
	var all []machines.Machine
	for _, name := range []string{"db1", "db2", "web1", "web2", "web3", "web4", "clone"} {
		part := strings.TrimRight(name, "1234")
		all = append(all, machines.Machine{Report: machines.Report{
			Machine: name, Prefixes: []string{"/c/" + part, "/c/common"}, Tags: []string{part}, Staged: true, Shared: name == "clone",
		}})
	}
	for _, c := range [][3]string{
		{"/c/web/port", "1", "[web1]"},
		{"/c/web", "50%", "[web1 web2]"},
		{"/c/web/port", "tag=db,1", "[db1 db2 web1]"},
		{"/c/website", "1", "[db1]"}, // nobody reads it
		{"/c/common/zone", "6", "[db1 db2 web1 web2 web3 web4]"},
		{"/c/common/zone", "100%", "[db1 db2 web1 web2 web3 web4]"},
		{"/c/common/zone", "tag=clone", `cannot observe "clone"`},
		{"/c/clone/port", "1", `cannot observe "clone"`},
	} {
		stages, err := ParseStages(c[1], 0)
		var selected []string
		for _, stage := range stages {
			selected, err = selector{keys: []string{c[0]}}.extend(stage, selected, all)
		}
		if got := fmt.Sprint(selected, err); !strings.Contains(got, c[2]) {
			t.Errorf("%v: got %s", c, got)
		}
	}
}

// publishWithFault loses the response to one write, and with kill all later requests. It reports whether that write
// has happened.
func (f fixture) publishWithFault(p Proposal, write int32, kill bool) (reached bool, err error) {
	var writes atomic.Int32
	f.Store = f.store.Client(func(c memstore.Call) error {
		switch {
		case kill && writes.Load() >= write:
			return failover.ErrUnavailable
		case !c.Writes():
			return c.Execute()
		case len(c.Request.(*pb.TxnRequest).Success) > 50:
			return rpctypes.ErrGRPCTooManyOps
		}
		err := c.Execute()
		time.Sleep(time.Second / 2) // machines see each intermediate state
		if writes.Add(1) == write {
			return rpctypes.ErrGRPCTimeout
		}
		return err
	})
	_, err = f.Publish(f.t.Context(), p)
	return writes.Load() >= write, err
}

func TestPublish_SurvivesAFaultAtEachWrite(t *testing.T) {
	before, after := manyKeys("old")+" removed=1", "added=1 "+manyKeys("new")
	sawUnfinished := false
	for _, kill := range []bool{false, true} {
		for write, reached := int32(1), true; reached && !t.Failed(); write++ {
			withFolder(t, func(t *testing.T, f fixture) {
				f.publish(before)
				agents := []*agent{f.follow("m1"), f.follow("m2")}
				var err error
				reached, err = f.publishWithFault(f.propose(after, "1:1s"), write, kill)
				if !kill {
					must(t, err)
					equal(t, f.content(), after)
				}
				time.Sleep(LockTTL)
				agents = append(agents, f.follow("late"))
				h, err := f.List(t.Context())
				must(t, err)
				if h.Unfinished {
					sawUnfinished = true
					wantError(t, f.start("other=1", "")(), "partly written")
				}
				if h.Current == 1 {
					equal(t, agents[1].history(), before)
					equal(t, strings.TrimPrefix(f.statuses(), "interrupted "), "released")
				} else {
					equal(t, agents[2].history(), after)
					must(t, f.rollBack(0))
				}
				time.Sleep(time.Second)
				equal(t, f.content(), before)
				for _, a := range agents {
					equal(t, strings.HasSuffix(a.history(), before), true)
					equal(t, strings.NewReplacer(before, "", after, "", ",", "").Replace(a.history()), "")
				}
			})
		}
	}
	equal(t, sawUnfinished, true)
}

func TestPolls_TakePartInARollout(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		polls, p := poll.NewPolls(route.Host{}, 1<<20), poll.Poll{Machine: release.Machine{Name: "m"}, Wait: time.Minute}
		poll := func(failure, want string, candidate bool) {
			t.Helper()
			p.Error = failure
			c, err := polls.Do(t.Context(), f.shared(), p)
			must(t, err)
			equal(t, show(c.Keys), want)
			equal(t, c.Candidate, candidate)
			p.Version = c.Version
		}
		poll("", "a=1", false)
		first, began := p.Version, time.Now()
		poll("", "a=1", false)
		equal(t, p.Version, first)
		equal(t, time.Since(began), time.Minute)

		end := f.start("a=2", "1")
		poll("", "a=2", true)
		poll("too high", "a=1", false)
		wantError(t, end(), "m: too high")

		end = f.start("a=3", "1:30s")
		poll("", "a=3", true)
		poll("", "a=3", true) // the round after the observation
		poll("", "a=3", false)
		must(t, end())
	})
}

func TestPolls_SucceedOnASlowNetwork(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		f.Timeout = 5 * time.Second
		f.Store = f.store.Client(func(c memstore.Call) error {
			time.Sleep(2 * time.Second)
			return c.Execute()
		})
		c, err := poll.NewPolls(route.Host{}, 1<<20).Do(t.Context(), f.shared(), poll.Poll{Machine: release.Machine{Name: "m"}})
		must(t, err)
		equal(t, show(c.Keys), "a=1")
	})
}

func TestPolls_CostLittleWhileTheyAreIdle(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		var mu sync.Mutex
		calls := map[string]int{}
		polling := f
		polling.Store = f.store.Client(func(c memstore.Call) error {
			mu.Lock()
			if calls[c.Method]++; c.Writes() {
				calls["write"]++
			}
			mu.Unlock()
			return c.Execute()
		})
		poll := polling.poller(&poll.Poll{Process: "p", Wait: time.Minute})
		poll()
		poll() // it stores the confirmation
		f.store.Write(txn.Put("/other", nil, 0))
		mu.Lock()
		clear(calls)
		mu.Unlock()
		poll()
		if calls["Range"] > 20 || calls["Watch"] > 6 || calls["Txn"] > 19 || calls["write"] > 0 {
			t.Errorf("a poll that waits for a minute has made these calls: %v", calls)
		}
		roster, err := f.roster(t.Context())
		must(t, err)
		equal(t, roster.Machines()[0].Status != machines.Silent, true)
	})
}

// poller returns a function that sends one poll of the machine m, and returns the content. It updates the version of p.
func (f fixture) poller(p *poll.Poll) func() string {
	polls := poll.NewPolls(route.Host{}, 1<<20)
	p.Machine.Name = "m"
	return func() string {
		c, err := polls.Do(f.t.Context(), f.shared(), *p)
		must(f.t, err)
		p.Version = c.Version
		return show(c.Keys)
	}
}

func TestPolls_WithoutAProcessMayRestartOnce(t *testing.T) {
	for restarts := 1; restarts <= 2; restarts++ {
		withFolder(t, func(t *testing.T, f fixture) {
			f.publish("a=1")
			p := poll.Poll{Wait: time.Second}
			poll := f.poller(&p)
			poll()
			end := f.start("a=2", "1")
			equal(t, poll(), "a=2")
			for range restarts {
				time.Sleep(time.Second + time.Millisecond) // between two evaluations
				p.Version = ""
				equal(t, poll(), "a=2")
			}
			for range 10 {
				poll()
			}
			if restarts == 1 {
				must(t, end())
			} else {
				wantError(t, end(), restartedTwice)
			}
		})
	}
}

func TestRollout_FailsOnAnErrorThatIsOverwrittenAtOnce(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		var p poll.Poll
		poll := f.poller(&p)
		poll()
		end := f.start("a=2", "1")
		time.Sleep(judgeInterval / 2)
		for _, p.Error = range []string{"", "", "briefly down", ""} {
			equal(t, poll(), "a=2")
		}
		wantError(t, end(), "m: briefly down")
	})
}

func TestRollout_NamesARestoreAsAPossibleCauseOfItsEnd(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		f.follow("m")
		wait := f.start("a=2", "1:1h")
		s, err := f.ReadState(t.Context())
		must(t, err)
		_, err = f.Store.Lease.LeaseRevoke(t.Context(), &pb.LeaseRevokeRequest{ID: s.RolloutID()}) // as a restore does
		must(t, err)
		wantError(t, wait(), "the cluster was restored")
	})
}
