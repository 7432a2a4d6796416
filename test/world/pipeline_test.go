//go:build process

package world

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"time"
)

// A pipeline is how a team releases one version, and what that version does to its services. The seed draws it, and expect
// computes its outcome.
type pipeline struct {
	version  string
	canaries int      // the size of the first stage
	later    []string // the sizes of the other stages
	manual   int      // has bit N if stage N+1 waits for an approval
	tolerate string   // "": nothing. Each other value allows at least one absence
	waits    bool     // it has --wait, provided that no fault can prolong that
	attempts int      // of a bad version that is retried

	startup time.Duration // how long a service is not healthy after loading the version
	life    time.Duration // how long a process runs with a version that ends it
	picky   *pickyRelease // nil if the version has the same effect on all machines

	// down, if not nil, is closed when the pipeline ends. Until then, a process that the version has ended is not restarted.
	down chan struct{}
}

const (
	observeMin = 4 * time.Second
	slowStart  = 2500 * time.Millisecond // longer than sync waits by default, and shorter than a poller's health check
)

// newPipeline draws the pipeline of a new version.
func (w *world) newPipeline(kind string) *pipeline {
	random := w.newRandom()
	p := &pipeline{
		version:  w.newName(kind),
		canaries: pick(random, []int{1, 1, 1, 2}),
		later:    pick(random, [][]string{{"100%"}, {"50%"}, {"50%", "100%"}, {"3", "100%"}}),
		manual:   random.IntN(8) & random.IntN(8),
		tolerate: pick(random, []string{"", "", "1", "2", "50%"}),
		waits:    random.IntN(2) == 0,
		attempts: 2 + random.IntN(3),
		life:     pick(random, []time.Duration{0, 2 * time.Second}),
	}
	if kind == goodRelease && random.IntN(3) == 0 {
		p.startup = slowStart
	}
	return p
}

// pipelineOf returns the zero pipeline for a version that was written without stages.
func (r *releases) pipelineOf(version string) *pipeline {
	p, _ := r.pipelines.LoadOrStore(version, new(pipeline))
	return p.(*pipeline)
}

// flags returns the flags of apply, and the number of approvals that they require.
func (p *pipeline) flags() (flags string, approvals int64) {
	stages := append([]string{fmt.Sprint(p.canaries)}, p.later...)
	for i := range stages {
		if p.manual>>i&1 == 1 {
			stages[i] += ":manual"
			approvals++
		}
	}
	flags = "--stages " + strings.Join(stages, ",")
	if p.tolerate != "" {
		flags += " --tolerate " + p.tolerate
	}
	return flags, approvals
}

// An outcome is how a run of apply must end.
type outcome string

const (
	mustSucceed outcome = "succeed"
	mustFail    outcome = "fail"
	mayDoEither outcome = ""
)

// conditions says what else has happened during a rollout.
type conditions struct {
	isCalm  bool // no fault has kept a failure from being reported
	isAlone bool // nor has any other step, or the aftermath of one, interfered
}

// expect is the model of a rollout.
func (p *pipeline) expect(c conditions) outcome {
	switch failure := p.picky.failure(); {
	case kindOf(p.version) != goodRelease:
		return mustFail
	case failure == sickRelease && c.isCalm:
		return mustFail
	case !c.isAlone:
		return mayDoEither
	case failure == "":
		return mustSucceed
	case failure == panickingRelease:
		return mustFail
	case p.tolerate != "": // the machine has stopped, or was killed and has only fallen silent
		return mustSucceed
	}
	return mustFail
}

// isUndisturbed reports whether nothing but the calling step can affect a rollout that begins now.
func (w *world) isUndisturbed() bool {
	for name := range w.services() {
		if m := w.machines[name]; m.isExcused() || m.isCloned() {
			return false
		}
	}
	return w.burstSteps.Load() == 1 && !w.lostClient.Load() && w.isCalmSince(w.now()-recoveryTime)
}

// rollOut runs a pipeline once, and checks its outcome. The observation is long enough for every kind of release to show its effect.
func (w *world) rollOut(p *pipeline, observe time.Duration, isAlone bool) error {
	w.releases.pipelines.Store(p.version, p)
	flags, required := p.flags()
	flags += fmt.Sprint(" --observe ", min(observeMin+observe, 30*time.Second))
	if p.waits && isAlone {
		flags += " --wait=1m"
	}
	var approvals atomic.Int64
	if required > 0 {
		ctx, cancel := context.WithCancel(w.ctx)
		defer cancel()
		w.running.Go(func() { w.approve(ctx, p.version, &approvals) })
	}
	began := w.now()
	err := w.apply(p.version, flags)
	if n := approvals.Load(); err == nil && n < required {
		w.broken(containedReleases, fmt.Errorf("the release %s was promoted after %d of %d approvals", p.version, n, required))
	}
	want := p.expect(conditions{w.isCalmSince(began), isAlone || isPlanned(w.schedule)})
	if !w.exempts("the outcome of a good rollout beside another step", want == mayDoEither) {
		w.tally.add(checked+"rollouts that must "+string(want), 1)
		if (err == nil) != (want == mustSucceed) {
			w.broken(containedReleases, fmt.Errorf("the release %s (%s; startup %v; late failure %q) must %s, but has ended with: %v",
				p.version, flags, p.startup, p.picky.failure(), want, err))
		}
	}
	return err
}

func release(w *world, kind string, length time.Duration) {
	w.rollOut(w.newPipeline(kind), length, w.isUndisturbed())
}

func retryRelease(w *world, kind string, length time.Duration) {
	p := w.newPipeline(kind)
	if w.newRandom().IntN(3) > 0 {
		p.down = make(chan struct{})
		defer close(p.down)
	}
	w.retry(p, length)
}

var reportedFailure = regexp.MustCompile(`rolled back in stage 1 of \d: (?:\d+-)?(\w+): .*(the service does not work|the settings are not valid)`)

// retry applies a bad release repeatedly. It stops after an abort, which is an operator's decision, and after a restore,
// which may discard the record of the failure. It may stop the machine that has failed.
func (w *world) retry(p *pipeline, length time.Duration) {
	era, aborts := w.era.Load(), w.releases.aborts.Load()
	for attempt := 1; attempt <= p.attempts; attempt++ {
		w.releases.retrying(p.version)
		err := w.rollOut(p, length, false)
		w.logf("attempt: %v", err)
		if match := reportedFailure.FindStringSubmatch(fmt.Sprint(err)); match != nil && attempt < p.attempts {
			w.releases.blame(p.version, match[1])
			if w.newRandom().IntN(2) == 0 {
				defer w.machines[match[1]].strike(injections["stop"])()
			}
		}
		time.Sleep(2 * time.Second)
		if !w.outlasts(era) || w.releases.aborts.Load() != aborts {
			break
		}
	}
	for name, p := range w.services() {
		if p != nil && p.service.stopped.Load() {
			w.machines[name].stop((*process).terminate)()
		}
	}
}
