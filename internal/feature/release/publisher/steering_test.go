package publisher

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// startTolerant begins a rollout, and returns a function that waits for its end and returns its last progress.
func (f fixture) startTolerant(content, stages, tolerance string) func() (Progress, error) {
	var last Progress
	var err error
	p := f.propose(content, stages)
	p.Progress = func(now Progress) { last = now }
	p.Tolerance, err = ParseTolerance(tolerance)
	must(f.t, err)
	var wg sync.WaitGroup
	wg.Go(func() { _, err = f.Publish(f.t.Context(), p) })
	return func() (Progress, error) {
		wg.Wait()
		if failed, ok := errors.AsType[*RolloutError](err); ok {
			last = failed.Progress
		}
		return last, err
	}
}

// followUntilKilled starts a machine that kill ends without withdrawing its report.
func (f fixture) followUntilKilled(name string) (a *agent, kill func()) {
	var isDead atomic.Bool
	f.Store = f.store.Client(func(c memstore.Call) error {
		if isDead.Load() {
			return failover.ErrUnavailable
		}
		return c.Execute()
	})
	a = f.follow(name)
	return a, func() {
		isDead.Store(true)
		a.stop()
	}
}

func TestTolerance_CoversOnlyAbsenceAfterTheFirstStage(t *testing.T) {
	const later = "1:0s,100%:20s"
	for name, c := range map[string]struct {
		value, stages, tolerance string
		restartsAfterCrash       bool
		failure                  string
		byAbsence                bool
	}{
		"a number":        {value: "2", stages: later, tolerance: "2"},
		"a percentage":    {value: "2", stages: later, tolerance: "50%"},
		"too many":        {value: "2", stages: later, tolerance: "49%", failure: "stopped reporting", byAbsence: true},
		"the first stage": {value: "2", stages: "100%:20s", tolerance: "2", failure: "stopped reporting", byAbsence: true},
		"a failed check":  {value: "sick", stages: later, tolerance: "100%", failure: "a is sick"},
		"a crash":         {value: "2", stages: later, tolerance: "100%", restartsAfterCrash: true, failure: "has crashed"},
	} {
		t.Run(name, func(t *testing.T) {
			withFolder(t, func(t *testing.T, f fixture) {
				f.publish("a=1")
				f.follow("m1")
				f.follow("m2")
				m3 := f.follow("m3")
				_, kill := f.followUntilKilled("m4")
				end := f.startTolerant("a="+c.value, c.stages, c.tolerance)
				time.Sleep(time.Second)
				m3.stop()
				kill()
				if c.restartsAfterCrash {
					time.Sleep(15 * time.Second)
					f.follow("m4")
				}
				p, err := end()
				equal(t, p.FailsOnlyByAbsence(), c.byAbsence)
				if c.failure != "" {
					wantError(t, err, c.failure)
					return
				}
				must(t, err)
				equal(t, fmt.Sprint(p.Tolerated()), "[m3 m4]")
			})
		})
	}
}

func TestTolerance_SparesTheRepetitionAfterAnOrderlyRestart(t *testing.T) {
	for tolerance, want := range map[string]time.Duration{"0": 30 * time.Second, "1": 20 * time.Second} {
		withFolder(t, func(t *testing.T, f fixture) {
			f.publish("a=1")
			f.follow("m1")
			m2 := f.follow("m2")
			began, end := time.Now(), f.startTolerant("a=2", "1:0s,100%:20s", tolerance)
			time.Sleep(10 * time.Second)
			m2.stop()
			f.follow("m2")
			_, err := end()
			must(t, err)
			equal(t, time.Since(began).Round(5*time.Second), want)
		})
	}
}

// In a campaign, 1 % of 1,000 machines are replaced each minute, and 19 of 20 releases must be promoted. The full tier
// has a small fleet. Every second machine leaves without withdrawing its report.
func TestTolerance_PromotesWhileMachinesAreReplaced(t *testing.T) {
	testenv.Full(t)
	size, releases := testenv.ByTier(20, 40, 1000), testenv.ByTier(1, 1, 20)
	stages := testenv.ByTier("1:1s,100%:70s", "1:1s,100%:70s", "1:30s,25%:30s,100%:30s")
	interval := min(50*time.Second, 100*time.Minute/time.Duration(size))
	random := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=first")
		start := func() (leave func()) {
			a, kill := f.followUntilKilled(fmt.Sprintf("pod-%x", random.Uint64()))
			return []func(){a.stop, kill}[random.IntN(2)]
		}
		fleet := make([]func(), size)
		for i := range fleet {
			fleet[i] = start()
		}
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		wg.Go(func() {
			for pause.For(ctx, interval) {
				i := random.IntN(size)
				wg.Go(fleet[i])
				fleet[i] = start()
			}
		})
		promoted, tolerated := 0, 0
		for i := range releases {
			p, err := f.startTolerant(fmt.Sprint("a=", i), stages, "5%")()
			t.Logf("release %d: %d tolerated, error: %v", i, len(p.Tolerated()), err)
			if err == nil {
				promoted++
				tolerated += len(p.Tolerated())
			}
		}
		if promoted*20 < releases*19 || tolerated == 0 {
			t.Errorf("%d of %d releases were promoted, without %d machines", promoted, releases, tolerated)
		}
	})
}

func (f fixture) approve(expected Approved) error {
	_, err := f.Approve(f.t.Context(), "bob", expected)
	return err
}

func TestManualStage_WaitsForItsOwnApproval(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		m1, m2, m3 := f.follow("m1"), f.follow("m2"), f.follow("m3")
		wantError(t, f.approve(Approved{}), "no rollout")
		end := f.start("a=2", "machine=m3:manual,2:manual,100%:10s")
		time.Sleep(2 * time.Minute) // longer than the limit of a round
		equal(t, m1.history()+" "+m3.history(), "a=1 a=1,a=2")
		wantError(t, f.approve(Approved{Release: 1}), "nothing was approved")
		must(t, f.approve(Approved{2, 1}))

		time.Sleep(20 * time.Second)
		equal(t, m1.history()+" "+m2.history(), "a=1,a=2 a=1")
		wantError(t, f.approve(Approved{2, 1}), "now in stage 2")
		must(t, f.approve(Approved{}))

		time.Sleep(5 * time.Second)
		wantError(t, f.approve(Approved{}), "not waiting for approval")
		p, err := f.Rollout(t.Context())
		must(t, err)
		must(t, end())
		equal(t, time.Since(*p.ObservedUntil).Round(time.Second), time.Second) // which end has slept
		r, _, err := f.Get(t.Context(), 2)
		must(t, err)
		equal(t, fmt.Sprintln(r.Stages, len(r.Approvals), r.Approvals[1].User), "machine=m3:manual,2:manual,100%:10s 2 bob\n")
	})
}

func TestManualStage_FailsLikeAnyOther(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		_, kill := f.followUntilKilled("m1")
		m2 := f.follow("m2")
		wantError(t, f.start("a=sick", "1:manual,100%")(), "a is sick")

		end := f.start("a=2", "1:manual,100%")
		kill()
		must(t, f.approve(Approved{})) // the report has not expired yet
		wantError(t, end(), "stopped reporting")
		equal(t, m2.history(), "a=1")
	})
}

func TestManualStage_ObservesAProcessThatHasJustRestarted(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		m := f.follow("m")
		end := f.start("a=sick", "1:manual")
		m.stop()
		f.follow("m")
		must(t, f.approve(Approved{}))
		wantError(t, end(), "a is sick")
	})
}

func TestPreview_SelectsAsARolloutWould(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		f.follow("m1")
		f.follow("m2")
		wantError(t, f.start("a=invalid", "machine=m2")(), "m2: a is invalid")
		plans, err := f.Preview(t.Context(), f.propose("a=invalid", "1:manual,tag=canry,50%,100%"))
		must(t, err)
		wantError(t, plans[1].Err, "selects no machine")
		equal(t, fmt.Sprint(slices.Delete(plans, 1, 2)), "[{1:manual [m2] <nil>} {50%:5s [] <nil>} {100%:5s [m1] <nil>}]")
		equal(t, f.statuses(), "failed released")
	})
}
