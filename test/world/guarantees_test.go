//go:build process

package world

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A guarantee has its number in docs/guides/reliability.md.
type guarantee int

const (
	linearizableKeys   guarantee = iota + 1 // world.checkHistory, world.checkReplicas
	writesOnce                              // world.checkHistory, program.writeUntilFault
	completeWatches                         // world.checkHistory, session.endWatch
	oneLockHolder                           // lockHolders.acquired, process.checkLoss
	jobsOnce                                // jobs.checkOnce
	noLostJob                               // jobs.doneCheck, jobs.attempted, process.checkLoss, program.enqueueBatch
	progress                                // world.checkPrograms, world.checkWorkers, runRoutine, world.startProbes, world.startStreams
	freshConfiguration                      // world.checkConfiguration, world.checkNoRolloutFromBefore
	freshDiscovery                          // world.checkDiscovery, world.expectRemoval
	containedReleases                       // pipeline.expect, world.reached, pickyRelease.checkReach, override, world.checkSubfolder
	separateTeams                           // world.checkHistory, trespass, world.checkTeams
	boundedGrowth                           // world.checkClientLeaks, world.checkServerLeaks, world.monitorTraffic
	invisibleWork                           // world.unnoticed
)

const (
	// recoveryTime is how long a guarantee of recovery may be unmet after a fault has begun or ended.
	recoveryTime = time.Minute

	// cleanupTime allows for the longest backoff of a job, and for the kernel to give up a connection.
	cleanupTime = 16 * time.Minute
)

// A recovery is a guarantee that faults may interrupt. Its check passes over the machines that are excused.
type recovery struct {
	guarantee
	check func() error
}

// clientRecoveries returns those of the running workloads.
func (w *world) clientRecoveries() []recovery {
	all := []recovery{{progress, w.checkPrograms}}
	if w.runs(folderWorkload) {
		all = append(all, recovery{freshConfiguration, w.checkConfiguration})
	}
	if w.runs(registryWorkload) {
		all = append(all, recovery{freshDiscovery, w.checkDiscovery})
	}
	return all
}

func (w *world) recoveries() []recovery {
	return append(w.clientRecoveries(), recovery{progress, func() error {
		return w.checkServing(func(m *machine) bool { return m.isExcused() || m.down.Load() > 0 || m.parted.Load() > 0 })
	}})
}

// awaitRecovered waits until a check passes. The guarantee is broken if it has failed for recoveryTime, during which no
// fault has begun or ended, and isExcused was false.
func (w *world) awaitRecovered(r recovery, isExcused func() bool) {
	for since := w.now(); ; time.Sleep(500 * time.Millisecond) {
		err := r.check()
		if err == nil {
			return
		}
		w.machines[observerName].logf("waiting for G%d: %v", r.guarantee, err)
		if isExcused() {
			since = w.now()
		}
		if w.now()-max(since, time.Duration(w.changed.Load())) > recoveryTime {
			w.broken(r.guarantee, fmt.Errorf("for %v: %w", recoveryTime, err))
		}
	}
}

// withMajority returns a recovery that also passes while no client can reach a majority.
func (w *world) withMajority(r recovery) recovery {
	return recovery{r.guarantee, func() error {
		if w.isOut() {
			return nil
		}
		return r.check()
	}}
}

// monitor keeps checking the guarantees of recovery, and the traffic of clients, until stop is called.
func (w *world) monitor() (stop func()) {
	ctx, cancel := context.WithCancel(w.ctx)
	var monitors sync.WaitGroup
	for _, r := range w.recoveries() {
		monitors.Go(func() {
			for pause.For(ctx, 3*time.Second) {
				w.awaitRecovered(w.withMajority(r), w.isOut)
			}
		})
	}
	monitors.Go(func() { w.monitorTraffic(ctx) })
	return both(cancel, monitors.Wait)
}

// awaitRecovery waits until all machines that are not excused work. Only what they do from now on counts: it forgets their
// successes, and changes the folder and the healthy instances.
func (w *world) awaitRecovery() {
	if w.runs(registryWorkload) { // the next change would refresh a stale list
		w.awaitRecovered(w.withMajority(recovery{freshDiscovery, w.checkDiscovery}), w.isOut)
	}
	for _, name := range w.programNames() {
		if p, err := w.program(name); err == nil {
			p.succeeded.Clear()
		}
	}
	w.overloaded.Store(w.baseline != nil && !w.overloaded.Load())
	w.changed.Store(int64(w.now())) // or else repeated calls could keep the monitor's checks failing
	if !w.isOut() {
		w.editFolder()
	}
	for _, r := range w.recoveries() {
		w.awaitRecovered(w.withMajority(r), func() bool {
			w.beBusy()
			return w.isOut()
		})
	}
}

// checkBurst checks the guarantees after a burst.
func (w *world) checkBurst() {
	if w.runs(folderWorkload) { // before the next edit
		w.awaitRecovered(recovery{freshConfiguration, w.checkConfiguration}, w.isOut)
	}
	w.awaitRecovery()
	w.checkHistory()
	w.broken(jobsOnce, w.jobs.checkOnce())
}

// checkEnd checks the guarantees that need the load after the last burst. It runs one routine, and those that were postponed.
func (w *world) checkEnd() {
	w.broken(containedReleases, w.checkSubfolder())
	runRoutine(w, routineNames[w.Seed%uint64(len(routineNames))], 0)
	for _, name := range routineNames {
		if _, ok := w.postponed.Load(name); ok {
			w.awaitCalm(recoveryTime)
			runRoutine(w, name, 0)
		}
	}
}

// checkAtRest stops the load, and checks the remaining guarantees.
func (w *world) checkAtRest() {
	w.rest()
	w.checkClientLeaks()
	w.checkHistory()
	w.checkServerLeaks()
	w.broken(jobsOnce, w.jobs.checkOnce())
}

// recentTime exceeds the time between two successes of any activity of a working program.
const recentTime = 20 * time.Second

func (w *world) checkPrograms() error {
	isLockStuck := slices.ContainsFunc(programNames, func(name string) bool { return w.machines[name].stalls.Load() > 0 })
	for _, name := range w.programNames() {
		if w.machines[name].isExcused() {
			continue
		}
		p, err := w.program(name)
		if err != nil {
			return err
		}
		for _, activity := range activities {
			if !w.runs(workloadOf(activity)) || activity == "lock" && w.excuses("a waiter behind a stalled holder", isLockStuck) { // a stalled holder keeps renewing
				continue
			}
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

// isHealthy returns what the machine's program should tell its registration.
func (m *machine) isHealthy() bool { return m.name != programNames[0] || !m.w.overloaded.Load() }

// checkDiscovery returns an error unless each program resolves the healthy programs, and none that is unhealthy or dead.
func (w *world) checkDiscovery() error {
	want := map[string]bool{}
	for _, name := range w.programNames() {
		if m := w.machines[name]; m.isMute() || !m.isExcused() { // with another fault, its heartbeats may or may not arrive
			want[name] = !m.isMute() && m.isHealthy()
		}
	}
	return w.checkResolved(want)
}

// checkDeregistration stops a program for good while no other instance changes. During the bursts, such changes would soon
// refresh a list that has missed a removal.
func (w *world) checkDeregistration() {
	if hasPrograms(w.schedule) && w.runs(registryWorkload) && !isPlanned(w.schedule) { // it needs an excuse for the program
		m := w.machines[programNames[1]]
		m.faults.Add(1)
		w.await(freshDiscovery, recoveryTime, w.checkDiscovery)
		injections["stop"](m)
		w.await(freshDiscovery, recoveryTime, w.checkDiscovery)
	}
}

// checkResolved returns an error unless the programs resolve the instances for which want has true, and none for which it
// has false. It passes if no instance is sure to be healthy, since silent ones then get the traffic.
func (w *world) checkResolved(want map[string]bool) error {
	judged := slices.DeleteFunc(slices.Clone(w.programNames()), func(name string) bool { return w.machines[name].isExcused() })
	hasHealthy := slices.ContainsFunc(judged, func(name string) bool { return w.machines[name].isHealthy() })
	if w.exempts("the list of a service without a healthy instance", !hasHealthy) {
		return nil
	}
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	for _, name := range judged {
		p, err := w.program(name)
		if err != nil {
			return err
		}
		var instances []client.Instance
		p.own(func() { instances, err = p.client.Resolve(ctx, serviceName) })
		var got []string
		for _, in := range instances {
			if len(got) > 0 && in.ID <= got[len(got)-1] || !slices.Contains(programNames, in.ID) {
				return fmt.Errorf("%s resolves %v", name, instances)
			}
			got = append(got, in.ID)
		}
		for id, isHealthy := range want {
			if err != nil || slices.Contains(got, id) != isHealthy {
				return fmt.Errorf("%s resolves %v (error: %v), but the health of the instances is %v", name, got, err, want)
			}
		}
	}
	return nil
}
