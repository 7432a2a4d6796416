package world

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/base/pause"
)

// A guarantee has its number in docs/reliability.md.
type guarantee int

const (
	linearizableKeys   guarantee = iota + 1 // world.checkHistory
	writesOnce                              // world.checkHistory
	completeWatches                         // world.checkHistory, session.endWatch
	oneLockHolder                           // lockHolders.acquired
	jobsOnce                                // jobs.checkOnce
	noLostJob                               // jobs.doneCheck
	progress                                // world.checkProgress, runRoutine
	freshConfiguration                      // world.checkConfiguration, world.checkNoRolloutFromBefore
	freshDiscovery                          // world.checkDiscovery
	containedReleases                       // releases.reached, override, world.checkSubfolder
	separateTeams                           // world.checkHistory, trespass, world.checkQuota
	boundedGrowth                           // world.checkGrowth
)

const (
	// recoveryTime is how long a guarantee of recovery may be unmet while no fault is in progress.
	recoveryTime = time.Minute

	// cleanupTime allows for the longest backoff of a job, and for the kernel to give up a connection.
	cleanupTime = 16 * time.Minute
)

// A recovery is a guarantee that faults may interrupt.
type recovery struct {
	guarantee
	check func() error
}

func (w *world) recoveries() []recovery {
	return []recovery{{progress, w.checkProgress}, {freshConfiguration, w.checkConfiguration}, {freshDiscovery, w.checkDiscovery}}
}

// monitor checks the guarantees of recovery between the faults.
func (w *world) monitor() {
	for _, r := range w.recoveries() {
		w.running.Go(func() {
			for excused, faults := time.Now(), w.disturbed.Load(); pause.For(w.ctx, 3*time.Second); {
				var err error
				if w.disturbances.Load() == 0 {
					err = r.check()
				}
				if now := w.disturbed.Load(); err == nil || now != faults || w.ctx.Err() != nil {
					excused, faults = time.Now(), now
				} else if time.Since(excused) > recoveryTime {
					w.broken(r.guarantee, fmt.Errorf("for %v without a fault: %w", recoveryTime, err))
				}
			}
		})
	}
}

func (w *world) awaitRecovery() {
	for _, r := range w.recoveries() {
		w.await(r.guarantee, recoveryTime, r.check)
	}
}

// checkEnd checks all guarantees after the last step.
func (w *world) checkEnd() {
	for _, name := range w.programNames() {
		if p, err := w.program(name); err == nil {
			p.succeeded.Clear() // successes from before the last fault must not count
		}
	}
	w.awaitRecovery()
	w.broken(containedReleases, w.checkSubfolder())
	w.await(noLostJob, cleanupTime, w.jobs.doneCheck())
	w.await(separateTeams, recoveryTime, w.checkQuota)
	w.await(boundedGrowth, cleanupTime, w.checkGrowth)
	time.Sleep(time.Duration(w.calmSince.Load()) + recoveryTime - w.now())
	runRoutine(w, routineNames[w.Seed%uint64(len(routineNames))], 0)
	w.checkHistory()
	w.broken(jobsOnce, w.jobs.checkOnce())
}

// recentTime exceeds the time between two successes of any activity of a working program.
const recentTime = 20 * time.Second

func (w *world) checkProgress() error { return cmp.Or(w.checkPrograms(), w.checkMembers()) }

func (w *world) checkPrograms() error {
	for _, name := range w.programNames() {
		p, err := w.program(name)
		if err != nil {
			return err
		}
		for _, activity := range activities {
			if last, ok := p.succeeded.Load(activity); !ok || time.Since(last.(time.Time)) > recentTime {
				return fmt.Errorf("%s cannot %s", name, activity)
			}
		}
	}
	return nil
}

func (w *world) program(name string) (*program, error) {
	if p := w.machines[name].live(); p != nil && p.program.Load() != nil {
		return p.program.Load(), nil
	}
	return nil, fmt.Errorf("%s does not run", name)
}

// checkDiscovery returns an error unless each program resolves exactly the healthy programs.
func (w *world) checkDiscovery() error {
	var programs []*program
	var want []string
	for _, name := range w.programNames() {
		p, err := w.program(name)
		if err != nil {
			return err
		}
		programs = append(programs, p)
		if p.healthy.Load() {
			want = append(want, name)
		}
	}
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	for _, p := range programs {
		instances, err := p.client.Resolve(ctx, serviceName)
		var got []string
		for _, in := range instances {
			got = append(got, in.ID)
		}
		if err != nil || !slices.Equal(got, want) {
			return fmt.Errorf("%s resolves %v (error: %v), but the healthy instances are %v", p.name, got, err, want)
		}
	}
	return nil
}

// usage holds the amounts of the resources that could leak, by name.
type usage map[string]int

// usageMetrics matches the metrics that count for usage.
var usageMetrics = regexp.MustCompile(`(?m)^(kvorum_connections|etcd_debugging_mvcc_watcher_total|kvorum_proxy_watchers) (\d+)$`)

func (w *world) measure() (usage, error) {
	const queuesPrefix = "/kvorum/queues/"
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	leases, err := w.observer.Leases(ctx)
	if err != nil {
		return nil, err
	}
	remembered := w.jobs.remembered()
	u := usage{"goroutines": busyGoroutines(), "leases": len(leases.Leases) - remembered, "keys below " + queuesPrefix: -remembered}
	for _, prefix := range []string{queuesPrefix, "/kvorum/services/", "/kvorum/reports/", lockName} {
		keys, err := w.observer.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			return nil, err
		}
		u["keys below "+prefix] += int(keys.Count)
	}
	observer := w.machines[observerName].start()
	defer observer.kill()
	for _, name := range append(slices.Clone(memberNames), proxyName) {
		if m := w.machines[name]; !m.lost.Load() {
			if err := u.addMetrics(ctx, observer.newHTTPClient(m, "")); err != nil {
				return nil, err
			}
		}
	}
	return u, nil
}

// busyGoroutines counts all goroutines except the idle workers of package rpc. A server keeps a bounded number of those
// after any burst of requests.
func busyGoroutines() (count int) {
	records := make([]runtime.StackRecord, 2*runtime.NumGoroutine())
	n, _ := runtime.GoroutineProfile(records)
	for _, r := range records[:min(n, len(records))] {
		frames := runtime.CallersFrames(r.Stack())
		frame, more := frames.Next()
		for more && strings.HasPrefix(frame.Function, "runtime.") {
			frame, more = frames.Next()
		}
		if !strings.HasSuffix(frame.Function, "/rpc.(*workers).work") {
			count++
		}
	}
	return count
}

func (u usage) addMetrics(ctx context.Context, c *httpClient) error {
	response, err := c.call(ctx, "GET /metrics", "")
	for _, match := range usageMetrics.FindAllStringSubmatch(response.body, -1) {
		u[match[1]] += int(atoi(match[2]))
	}
	return err
}

// checkGrowth returns an error if the deployment uses much more of a resource than before the first step.
func (w *world) checkGrowth() error {
	now, err := w.measure()
	for name, n := range now {
		if before := max(0, w.baseline[name]); n > before+before/2+20 {
			return fmt.Errorf("%s: %d, but %d at the start", name, n, before)
		}
	}
	return err
}
