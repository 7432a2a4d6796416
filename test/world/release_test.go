//go:build process

package world

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// The kinds of release, by their effect on a service.
const (
	goodRelease      = "good"
	invalidRelease   = "invalid"   // the service rejects it
	sickRelease      = "sick"      // the health check fails
	flappingRelease  = "flapping"  // every second health check fails
	hangingRelease   = "hanging"   // the health check does not return; see service.hangs
	crashingRelease  = "crashing"  // the process is killed; see process.doom
	panickingRelease = "panicking" // it panics, and its deferred calls run
	exitingRelease   = "exiting"   // it stops in order
	fatalRelease     = "fatal"     // the service stops, and no reload starts it again
)

func kindOf(version string) string { return strings.TrimRight(version, "0123456789") }

// A service is what a program or an agent configures.
type service struct {
	p          *process
	loaded     atomic.Pointer[settings]
	stopped    atomic.Bool
	checks     atomic.Int64 // of a flapping release, since it was loaded
	firstLoads sync.Map     // the time.Time of the first load, by version

	// Of a clone.
	original    string
	started     time.Duration
	cloneCopies copies // replaces machine.copies
}

// machine returns the machine for which the service counts. After a fault, a clone may have succeeded its original, just
// as a restarted process would.
func (s *service) machine() string {
	if w := s.p.w; s.original != "" && w.exempts("a clone beside a fault", !w.isCalmSince(s.started-recentTime) || w.machines[s.original].isExcused()) {
		return s.original
	}
	return s.p.name
}

func (s *service) load(next settings) error {
	p, w := s.p, s.p.w
	if s.loaded.Load() != nil { // Follow waits for the first value with a mutex, which would stop virtual time
		p.awaitStall(p.ctx)
	}
	if p.ctx.Err() != nil {
		return p.ctx.Err()
	}
	w.broken(freshConfiguration, s.checkOrigin(next))
	findsFiles := strings.HasPrefix(p.name, "agent") && s.loaded.Load() == nil // a killed sync may have replaced only some
	if err := next.checkWhole(); err != nil && !w.exempts("the files of a killed sync", findsFiles) {
		w.broken(freshConfiguration, fmt.Errorf("%s: %w", p.name, err))
	}
	w.broken(containedReleases, w.reached(next.version(), s.machine()))
	w.releases.loaded.Store(next.version(), true)
	if picky := w.releases.pipelineOf(next.version()).picky; picky != nil {
		picky.reached.Store(p.name, true)
	}
	_, isCandidate := w.releases.candidates.Load(next.version())
	if s.original != "" {
		w.running.Go(func() { w.broken(containedReleases, s.checkClone(next.version())) })
	}
	if p.rejects.Load() > 0 && s.loaded.Load() != nil && kindOf(s.loaded.Load().version()) == goodRelease {
		return errors.New("the service is busy")
	}
	switch kindOf(next.version()) {
	case invalidRelease:
		return errors.New("the settings are not valid")
	case fatalRelease:
		s.stopped.Store(true)
	case crashingRelease, panickingRelease, exitingRelease:
		var delay time.Duration
		if findsFiles { // sync dies with its service, so it can only restore the files if it has time to load them
			delay = 2*time.Second + 500*w.latency()
		}
		if isCandidate && kindOf(next.version()) == exitingRelease { // one orderly restart is allowed, so the second must be observed
			delay = min(delay, observeMin/2)
		}
		p.doom(w.releases.pipelineOf(next.version()), delay)
	}
	s.copies().record(next, isCandidate)
	s.checks.Store(0)
	s.firstLoads.LoadOrStore(next.version(), time.Now())
	s.loaded.Store(&next)
	return nil
}

// checkClone returns an error if a clone has got a candidate, good or bad, although its original owns the report.
func (s *service) checkClone(version string) error {
	w := s.p.w
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	isUnpromoted := w.isUnpromoted(ctx, version)
	_, isRunning := w.releases.candidates.Load(version)
	if isUnpromoted && isRunning && s.machine() != s.original {
		return fmt.Errorf("a clone of %s has got the candidate %s", s.original, version)
	}
	return nil
}

// isUnpromoted reports whether a version is known not to be promoted. The folder alone does not tell: while a promoted release is
// written in several transactions, all machines must already have the whole of it (RO2).
func (w *world) isUnpromoted(ctx context.Context, version string) bool {
	if w.unfinishedRelease(folderPrefix) != 0 {
		return false
	}
	stored, err := w.observer.Get(ctx, folderPrefix+"version")
	return err == nil && stored.Count == 1 && string(stored.Kvs[0].Value) != version
}

// check is the health check.
func (s *service) check(ctx context.Context) error {
	loaded := s.loaded.Load()
	switch {
	case !s.p.awaitStall(ctx):
	case loaded == nil || s.stopped.Load() || kindOf(loaded.version()) == sickRelease || s.dislikes(ctx, loaded.version()):
		return errors.New("the service does not work")
	case kindOf(loaded.version()) == flappingRelease && s.checks.Add(1)%2 == 0:
		return errors.New("the service is restarting")
	case s.hangs(loaded.version()):
		<-ctx.Done()
	case s.startsIn(loaded.version()) <= 0:
	case strings.HasPrefix(s.p.name, "agent"):
		return errors.New("the service is starting")
	default: // a program can wait for itself
		pause.For(ctx, s.startsIn(loaded.version()))
	}
	return ctx.Err()
}

// startsIn returns the time until a loaded version is healthy.
func (s *service) startsIn(version string) time.Duration {
	loaded, _ := s.firstLoads.Load(version)
	return s.p.w.releases.pipelineOf(version).startup - time.Since(loaded.(time.Time))
}

// hangs reports whether the health check of a loaded version blocks. Two of three hanging releases work for two seconds, so
// only the confirmation after the observation can reveal them.
func (s *service) hangs(version string) bool {
	number, isHanging := strings.CutPrefix(version, hangingRelease)
	loaded, _ := s.firstLoads.Load(version)
	return isHanging && (atoi(number)%3 == 0 || time.Since(loaded.(time.Time)) > 2*time.Second)
}

// releases records which machines have got which versions.
type releases struct {
	mu      sync.Mutex
	victims map[string]map[string]*victim // by bad version and machine

	// candidates has the versions that machines may have instead of the folder's, each with a channel that is closed when
	// its command has ended.
	candidates sync.Map

	loaded        sync.Map     // the set of versions that any service has received
	pipelines     sync.Map     // by version
	aborts        atomic.Int64 // increases when an abort begins, and when it ends
	subfolderBusy atomic.Bool

	// restoresStrays is set by a rollback in a new store, whose first release may record only the writes that preceded it.
	restoresStrays atomic.Bool
}

// A victim is a machine that has got a bad version.
type victim struct {
	hasLeft  bool // it has since stopped in order, perhaps before it could report a failure
	isBlamed bool // the record of a rollout has its failure
	retried  bool // the version has since been applied again
}

// reached records that a machine got a version. A bad one may reach the machines of its first stage. All its retries
// together may replace one of them, if that has left.
func (w *world) reached(version, machine string) error {
	r := &w.releases
	r.mu.Lock()
	defer r.mu.Unlock()
	if version == "" || kindOf(version) == goodRelease || r.victims[version][machine] != nil {
		return nil
	}
	if r.victims == nil {
		r.victims = map[string]map[string]*victim{}
	}
	if r.victims[version] == nil {
		r.victims[version] = map[string]*victim{}
	}
	victims, limit := r.victims[version], r.pipelineOf(version).canaries
	isReplaceable := func(v *victim) bool { return v.hasLeft && v.retried && !v.isBlamed }
	if w.exempts("a canary that replaces one that has left", slices.ContainsFunc(slices.Collect(maps.Values(victims)), isReplaceable)) {
		limit++
	}
	victims[machine] = new(victim)
	if len(victims) > limit {
		return fmt.Errorf("the release %s may reach %d machines, but has reached %v", version, limit, slices.Sorted(maps.Keys(victims)))
	}
	return nil
}

// left records that a machine stops in order.
func (r *releases) left(machine string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, victims := range r.victims {
		if v := victims[machine]; v != nil {
			v.hasLeft = true
		}
	}
}

// retrying records that a version is going to be applied again.
func (r *releases) retrying(version string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, v := range r.victims[version] {
		v.retried = true
	}
}

// blame records that the failure of a version on a machine is stored.
func (r *releases) blame(version, machine string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if v := r.victims[version][machine]; v != nil {
		v.isBlamed = true
	}
}

// apply releases a version.
func (w *world) apply(version, flags string) error {
	ended := make(chan struct{})
	defer close(ended)
	w.releases.candidates.Store(version, ended)
	defer w.releases.candidates.Delete(version)
	_, err := w.operate(shopUser, w.documentOf(version), "apply - %s --message %s %s", folderPrefix, version, flags)
	return err
}

// approve is a person who approves a version, good or bad, once it has waited for observeMin. It increments tried before each
// attempt, and continues until ctx ends.
func (w *world) approve(ctx context.Context, version string, tried *atomic.Int64) {
	for pause.For(ctx, time.Second) {
		output, err := w.operate(shopUser, "", "release list %s -w json", folderPrefix)
		if err != nil {
			continue
		}
		var list struct {
			Releases []struct {
				Number  int64
				Message string
			}
			Rollout struct {
				Release int64
				Awaits  bool `json:"awaits_approval"`
			}
		}
		must(json.Unmarshal([]byte(output), &list))
		for _, r := range list.Releases {
			if r.Number != list.Rollout.Release || r.Message != version || !list.Rollout.Awaits {
				continue
			}
			if _, ok := w.releases.loaded.Load(version); !ok {
				w.broken(containedReleases, fmt.Errorf("the first stage has confirmed the release %s, which no service has got", version))
			}
			if pause.For(ctx, observeMin) {
				tried.Add(1)
				_, err := w.operate(shopUser, "", "release approve %s %d", folderPrefix, r.Number)
				w.logf("counted: approval, succeeded: %t", err == nil)
			}
		}
	}
}

func abort(w *world, _ string, _ time.Duration) {
	w.releases.aborts.Add(1)
	defer w.releases.aborts.Add(1)
	w.operate(shopUser, "", "release abort %s", folderPrefix)
}

// override edits the key that releases change. That must take effect even during a rollout, and end it.
func override(w *world, _ string, _ time.Duration) {
	earlier, inUse := map[any]any{}, map[any]bool{}
	w.releases.candidates.Range(func(version, ended any) bool {
		earlier[version] = ended
		return true
	})
	for _, p := range w.services() {
		if p != nil && p.service.loaded.Load() != nil {
			inUse[p.service.loaded.Load().version()] = true
		}
	}
	began := w.now()
	if _, err := w.operate(shopUser, "", "put %sversion %s", folderPrefix, w.newName(goodRelease)); err != nil {
		return
	}
	for version := range earlier {
		w.releases.candidates.Delete(version)
	}
	const limit = 15 * time.Second // apply waits ten seconds for the machines to recover
	for version, ended := range earlier {
		if !inUse[version] || kindOf(version.(string)) != goodRelease { // another may have been planned after the edit
			continue
		}
		select {
		case <-ended.(chan struct{}):
		case <-time.After(limit):
			if !w.exempts("the time in which an edit ends a rollout beside a fault", !w.isCalmSince(began-recoveryTime)) {
				w.broken(containedReleases, fmt.Errorf("the rollout of %s still runs %v after an edit of its key", version, limit))
			}
		}
	}
}

// clone runs a copy of a program's machine, which reports under the same name.
func clone(w *world, target string, length time.Duration) {
	end := raise(&w.machines[target].clones)
	defer func() { time.AfterFunc(recentTime, end) }() // until the mark of the shared name has expired
	_ = w.machines[cloneName].start().run(func(process *process) error {
		process.service.original, process.service.started = target, w.now()
		ctx, cancel := context.WithTimeout(process.ctx, length)
		defer cancel()
		context.AfterFunc(ctx, func() { w.releases.left(process.service.machine()) })
		switch {
		case strings.HasPrefix(target, "agent"):
			return process.followAs(ctx, target, w.machines[target].syncDir())
		case strings.HasPrefix(target, "poller"):
			return process.followAs(ctx, target, folderPrefix)
		}
		return process.runFollower(ctx, w.reportName(target))
	})
}

// isCloned reports whether another process may have the machine's report.
func (m *machine) isCloned() bool { return m.clones.Load() > 0 }

// releaseSubfolder publishes a release of a subfolder, after checking that nothing has undone the previous one.
func releaseSubfolder(w *world, _ string, _ time.Duration) {
	if w.releases.subfolderBusy.CompareAndSwap(false, true) {
		defer w.releases.subfolderBusy.Store(false)
		w.broken(containedReleases, w.checkSubfolder())
		w.applySubfolder()
	}
}

// applyAndWait edits the folder without a release, and waits for its machines. The file describes that folder, or one that
// contains it.
func applyAndWait(w *world, _ string, _ time.Duration) {
	prefix, user := pick(w.newRandom(), []string{folderPrefix, "/shop/", "/"}), rootUser
	if prefix == folderPrefix {
		user = shopUser
	}
	file := fmt.Sprintf(`{%q: %q}`, folderPrefix[len(prefix):]+"edit", w.newName("edit"))
	w.checkPruning(user, file, prefix)
	w.operate(user, file, "apply - %s --wait 20s", prefix)
}

// checkPruning only plans to prune a folder, because that would delete the keys of the other workloads.
func (w *world) checkPruning(user, file, prefix string) {
	if plan, _ := w.operate(user, file, "apply - %s --prune --dry-run", prefix); internalKey.MatchString(plan) {
		w.broken(noLostJob, fmt.Errorf("a pipeline for %s would delete keys such as %s", prefix, internalKey.FindString(plan)))
	}
}

var internalKey = regexp.MustCompile(`kvorum/(queues|releases|services)/\S*`)

func (w *world) applySubfolder() {
	limit := w.newName("")
	rules, _ := json.Marshal(w.listOf(limit)) // strings always encode
	w.operate(shopUser, fmt.Sprintf(`{"limit": %q, "rules": %s}`, limit, rules), "apply - %s --message limit", subfolderPrefix)
}

// checkSubfolder returns an error if the subfolder differs from its current release. It looks twice, because a delayed
// release can take effect between the reads of one comparison.
func (w *world) checkSubfolder() error {
	var difference string
	for range 2 {
		if difference, _ = w.operate(shopUser, "", "release diff %s", subfolderPrefix); difference == "" ||
			w.exempts("a folder with a part of a release", w.unfinishedRelease(subfolderPrefix) != 0) {
			return nil
		}
	}
	return fmt.Errorf("the subfolder has lost its release: %s", difference)
}

// checkNoRolloutFromBefore waits until a restored cluster responds, and checks that it runs no earlier rollout.
func (w *world) checkNoRolloutFromBefore(restored time.Time) {
	for pause.For(w.ctx, time.Second) {
		output, err := w.operate(rootUser, "", "release list %s -w json", folderPrefix)
		if err != nil {
			continue
		}
		var list struct {
			Releases []struct {
				Status, Message string
				Time            time.Time
			}
		}
		must(json.Unmarshal([]byte(output), &list))
		for _, r := range list.Releases {
			if r.Status == "running" && r.Time.Before(restored) {
				w.broken(freshConfiguration, fmt.Errorf("the restore has brought the rollout of %s back", r.Message))
			}
		}
		return
	}
}

// services returns the processes of all machines that follow the folder, which are nil while they do not run.
func (w *world) services() map[string]*process {
	all := map[string]*process{}
	for _, name := range fleetNames {
		if m := w.machines[name]; m.current.Load() != nil {
			all[name] = m.live()
		}
	}
	return all
}

// checkConfiguration returns an error unless each service has the content of the folder, or a current candidate.
func (w *world) checkConfiguration() (err error) {
	defer func() { w.folderLags.Store(err != nil) }()
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	list, err := w.observer.Get(ctx, folderPrefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	folder := settingsOf(folderPrefix, list.Kvs)
	for name, p := range w.services() {
		if w.machines[name].isExcused() {
			continue
		}
		if p == nil || p.service.loaded.Load() == nil {
			return fmt.Errorf("%s has no configuration", name)
		}
		if err := w.checkSettings(name, *p.service.loaded.Load(), folder); err != nil {
			return err
		}
	}
	return nil
}
