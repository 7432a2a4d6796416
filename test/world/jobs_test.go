//go:build process

package world

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// jobs is what producers and workers have seen of each job, by its unique body.
type jobs struct {
	mu  sync.Mutex
	all map[string]*job

	withOwnKey atomic.Int64 // the number whose idempotency key the producer has chosen
	blocked    atomic.Bool  // no handler returns
	hazards    hazards
}

type job struct {
	created      time.Time // before its enqueue
	added        time.Time
	ids          []int64
	acknowledged bool
	kept         bool // no restore can have removed it
	done         bool

	attempts, spent, lost int // the highest attempt so far, and what became of earlier ones; see jobs.attempted
}

// create records that a job is about to be enqueued, and returns its body.
func (js *jobs) create(body string) string {
	js.mu.Lock()
	defer js.mu.Unlock()
	js.note(body, 0).created = time.Now()
	return body
}

func (w *world) newJob() (body string) { return w.jobs.create(w.newName("job")) }

// note records the ID of a job, which may be 0 for an unknown one. The caller holds mu.
func (js *jobs) note(body string, id int64) *job {
	if js.all == nil {
		js.all = map[string]*job{}
	}
	j := cmp.Or(js.all[body], new(job))
	if id != 0 && !slices.Contains(j.ids, id) {
		j.ids = append(j.ids, id)
	}
	js.all[body] = j
	return j
}

func (js *jobs) enqueued(body string, id int64, acknowledged, kept bool) {
	js.mu.Lock()
	defer js.mu.Unlock()
	j := js.note(body, id)
	j.added, j.acknowledged, j.kept = time.Now(), acknowledged, kept
}

func (js *jobs) delivered(body string, id int64, done bool) {
	js.mu.Lock()
	defer js.mu.Unlock()
	j := js.note(body, id)
	j.done = j.done || done
}

// where returns the bodies of the jobs that satisfy a condition, except those that a restore may have removed.
func (js *jobs) where(holds func(*job) bool) (bodies []string) {
	js.mu.Lock()
	defer js.mu.Unlock()
	for body, j := range js.all {
		if j.kept && holds(j) {
			bodies = append(bodies, body)
		}
	}
	return bodies
}

// remembered returns the number of jobs for which Enqueue has left a key and a lease, which deduplicate for two minutes.
// Those of a job with the producer's own key last for ten minutes or more, which exceeds a run.
func (js *jobs) remembered() int {
	recent := js.where(func(j *job) bool { return j.acknowledged && time.Since(j.added) < 2*time.Minute })
	return len(recent) + int(js.withOwnKey.Load())
}

func (js *jobs) checkOnce() error {
	if twice := js.where(func(j *job) bool { return len(j.ids) > 1 }); len(twice) > 0 {
		return fmt.Errorf("these jobs were added twice: %v", twice)
	}
	return nil
}

// doneCheck returns a check that the jobs that are waiting now have been done.
func (js *jobs) doneCheck() func() error {
	isWaiting := func(j *job) bool { return j.acknowledged && !j.done }
	earlier := js.where(isWaiting)
	return func() error {
		left := slices.DeleteFunc(js.where(isWaiting), func(body string) bool { return !slices.Contains(earlier, body) })
		if len(left) > 0 {
			return fmt.Errorf("these jobs are not done: %v", left)
		}
		return nil
	}
}

// checkWorkers blocks all handlers until each program runs as many as it may. Otherwise the others would do the jobs of a
// worker that has stopped.
func (w *world) checkWorkers() {
	if !w.runs(jobsWorkload) {
		return
	}
	w.jobs.blocked.Store(true)
	defer w.jobs.blocked.Store(false)
	w.eventually(progress, func(ctx context.Context) (err error) {
		for _, name := range w.programNames() {
			m := w.machines[name]
			if n := int(m.duties.jobs.Load()); n != m.concurrency() && !m.isExcused() {
				if p, err := w.program(name); err == nil {
					p.own(func() { p.enqueueOne(ctx) })
				}
				err = fmt.Errorf("%s handles %d jobs at a time instead of %d", name, n, m.concurrency())
			}
		}
		return err
	})
}

// lockHolders remembers the last holder of the lock.
type lockHolders struct {
	mu   sync.Mutex
	last holder
}

type holder struct {
	process *process
	holding context.Context // ends when the holder stops its work
	token   int64
	era     int64
}

func (h holder) isActive() bool { return h.holding.Err() == nil && !h.process.isKilled() }

func (l *lockHolders) acquired(next holder) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !next.isActive() {
		return nil
	}
	last := l.last
	l.last = next
	switch {
	case last.process == nil:
	case next.process.w.exempts("the order of two lock holders across a restore", last.era != next.era):
	case last.isActive():
		return fmt.Errorf("%s got the lock while %s holds it", next.process.name, last.process.name)
	case next.token <= last.token:
		return fmt.Errorf("the token %d follows %d", next.token, last.token)
	}
	return nil
}
