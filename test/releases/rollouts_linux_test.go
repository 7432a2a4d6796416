//go:build process

package releases

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

const recoveryMax = 5 * time.Second

// stagesFor observes a bad release for long enough that only its failure ends the stage.
func stagesFor(directive string) string {
	if directive == works {
		return "--stages=1:0.2s,25%:0s"
	}
	return "--stages=1:1m,25%,100%"
}

func TestRollout_BadReleaseReachesOneMachine(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	f := startFleet(t, testenv.ByTier(2, 2, 20), 3)
	for _, directive := range []string{breaksReload, breaksHealth} {
		p, version := f.apply(directive, stagesFor(directive))
		if p.ExitCode() != 1 || !strings.Contains(p.Output(), " broken ") || strings.Count(p.Output(), " pending ") != len(f.machines)-1 {
			t.Fatalf("the report is not complete: %s", p.Output())
		}
		f.awaitCurrent()
		count, recovery := f.reach(version)
		t.Logf("%q has reached %d of %d machines, for %v", directive, count, len(f.machines), recovery)
		isLate := testenv.InCampaign() && recovery > recoveryMax
		if count != 1 || isLate {
			t.Error("want one machine, for at most", recoveryMax)
		}
	}
	if p, version := f.apply(works, "--stages=1,25%,100%", "--observe=0", "--wait"); p.ExitCode() != 0 || f.awaitCurrent() != version {
		t.Fatalf("the good release has failed: %s", p.Output())
	}
}

func TestRollout_SurvivesKills(t *testing.T) {
	testenv.Campaign(t)
	victims := []string{"apply", "leader", "machine"}
	for _, victim := range testenv.Sample(t, 1, victims) {
		t.Run("20 machines/"+victim, func(t *testing.T) {
			if recovery := startFleet(t, 20, 3).killAtEachStep(victim, breaksReload, breaksHealth, works); recovery > recoveryMax {
				t.Errorf("a machine has needed %v to recover", recovery)
			}
		})
	}
	for _, victim := range testenv.Sample(t, 1, victims) {
		t.Run("10000 keys/"+victim, func(t *testing.T) { startFleet(t, 3, 10_000).killAtEachStep(victim, works, breaksHealth) })
	}
	t.Run("dead machine", func(t *testing.T) {
		f := startFleet(t, 20, 3)
		p, version := f.apply(works, "--stages=1:5s,100%")
		p.Prints("observing")
		f.machines[0].agent.Kill()
		p.Prints("web00: it has stopped reporting")
		if count, _ := f.reach(version); count != 1 {
			t.Errorf("the candidate has reached %d machines, although the first is dead", count)
		}
	})
}

const lockOfWeb = release.Root + "/web/.release/lock"

// killAtEachStep kills apply, the leader or the first machine after each write of a release. It returns the longest
// recovery from a bad one.
func (f *fleet) killAtEachStep(victim string, directives ...string) (slowest time.Duration) {
	c := f.cluster.Store()
	for _, directive := range directives {
		for step, killed := 1, true; killed; step++ {
			var version string
			version, killed = f.applyAndKill(c, directive, victim, step)
			isPromoted := f.awaitCurrent() == version
			count, recovery := f.reach(version)
			f.t.Logf("%q, %s, step %d: killed %t, promoted %t, reached %d, recovery %v",
				directive, victim, step, killed, isPromoted, count, recovery.Round(time.Millisecond))
			switch {
			case directive == works && victim == "leader" && !isPromoted: // a machine that crashes fails its stage
				f.t.Error("the good release was not promoted")
			case directive == works:
			case isPromoted || count > 1:
				f.t.Fatal("the bad release has spread")
			default:
				slowest = max(slowest, recovery)
			}
		}
	}
	return slowest
}

// applyAndKill returns when the release has ended, the victim runs again, and the folder is complete.
func (f *fleet) applyAndKill(c *clientv3.Client, directive, victim string, step int) (version string, killed bool) {
	ctx, cancel := context.WithTimeout(f.t.Context(), 5*time.Minute)
	defer cancel()
	leader := f.cluster.Leader()
	steps := c.Watch(ctx, lockOfWeb, clientv3.WithCreatedNotify())
	<-steps
	p, version := f.apply(directive, stagesFor(directive))
	for ended := false; !killed && !ended; {
		r := <-steps
		must(f.t, ctx.Err())
		for _, e := range r.Events {
			killed, ended = killed || e.Kv.Version == int64(step), e.Type == clientv3.EventTypeDelete
		}
	}
	switch m := f.machines[0]; {
	case !killed:
	case victim == "apply":
		p.Kill()
	case victim == "leader":
		leader.Kill()
		defer leader.Start()
	default:
		m.agent.Kill()
		m.agent = f.Start("", m.args...)
	}
	<-p.Child.Exited()
	if _, reason, failed := strings.Cut(p.Output(), "Error: "); failed && directive == works {
		f.t.Log(reason)
	}
	wait.For(f.t, "the end of the lock", func() bool {
		time.Sleep(100 * time.Millisecond)
		r, err := c.Get(ctx, lockOfWeb)
		return err == nil && r.Count == 0
	})
	if _, remedy, ok := strings.Cut(f.Run("release list /web/ --user=team:pw"), "To undo it: kvorum "); ok {
		f.t.Log("the folder is partly written")
		f.Run(remedy + " --user=team:pw")
	}
	return version, killed
}

// BenchmarkRollout measures the stages 1,25%,100% with three members and 1,000 simulated machines, each with its own
// connection. The goal for each stage is two seconds.
func BenchmarkRollout(b *testing.B) {
	const size = 1000
	members := cluster.Start(b, cluster.Options{Members: 3}).Members
	connect := func(i int) publisher.Folder {
		return publisher.Folder{Store: kvstore.NewStore(members[i%3].User().Conn()), Prefix: "/web/", Timeout: 10 * time.Second}
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	f := connect(0)
	awaitMachines := func(want int) {
		wait.For(b, fmt.Sprint(want, " machines"), func() bool {
			all, err := machines.Client{Store: f.Store, Timeout: f.Timeout}.Wait(ctx, machines.Change{Prefix: f.Prefix, Limit: time.Minute})
			return err == nil && len(all) == want
		})
	}
	for i := range size {
		f, accept := connect(i), subscriber.Handler{Apply: func(context.Context, release.Content) error { return nil }}
		running.Go(func() { _ = subscriber.Follow(ctx, f.Folder, release.Machine{Name: fmt.Sprint("web", i)}, accept) })
		if started := i + 1; started%100 == 0 {
			awaitMachines(started)
		}
	}
	stages, err := publisher.ParseStages("1,25%,100%", 0)
	must(b, err)
	slowest := make([]time.Duration, len(stages))
	for i := 0; b.Loop(); i++ {
		awaitMachines(size)
		now, err := f.Store.KV.Range(ctx, &pb.RangeRequest{Key: []byte(f.Prefix)})
		must(b, err)
		began, applied := time.Now(), 0
		_, err = f.Publish(ctx, publisher.Proposal{
			Changes: []plan.Change{{Key: fmt.Sprint(f.Prefix, i), Value: []byte("value")}}, Revision: now.Header.Revision,
			Message: "benchmark", Stages: stages, Limit: time.Minute,
			Progress: func(p publisher.Progress) {
				applied, _ = p.Count()
				if p.IsConfirmed() {
					slowest[p.Stage-1], began = max(slowest[p.Stage-1], time.Since(began)), time.Now()
				}
			},
		})
		if err != nil || applied != size {
			b.Fatalf("%d machines have applied the release: %v", applied, err)
		}
	}
	for i, took := range slowest {
		b.ReportMetric(took.Seconds(), fmt.Sprintf("max-s/stage-%v", stages[i]))
	}
}
