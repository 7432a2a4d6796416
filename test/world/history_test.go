package world

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/test/linear"
)

// history is what the programs have done with the shared keys, and seen of them. Each write has a unique value.
type history struct {
	mu         sync.Mutex
	operations []linear.Operation
	watches    []*watchRecord
	staleUntil time.Duration // reads that begin earlier may reach a superseded cluster
}

type watchRecord struct {
	program string
	from    int64 // the first revision that was requested
	events  []event
}

type event struct {
	revision int64
	value    string
}

func (h *history) add(o linear.Operation) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if o.Call < h.staleUntil && o.Kind != linear.Put && !o.Done {
		o.Unknown = true
	}
	h.operations = append(h.operations, o)
}

// excuseReads exempts reads from G1 until end is called, since a superseded cluster still serves its data.
func (h *history) excuseReads(now func() time.Duration) (end func()) {
	set := func(until time.Duration) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.staleUntil = until
	}
	set(math.MaxInt64)
	return func() { set(now()) }
}

func (h *history) newWatch(program string, from int64) *watchRecord {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.watches = append(h.watches, &watchRecord{program: program, from: from})
	return h.watches[len(h.watches)-1]
}

func (h *history) addEvent(r *watchRecord, e event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r.events = append(r.events, e)
}

// writes returns all writes that any response or watch has shown, by ascending revision.
func (h *history) writes() []event {
	all := map[event]bool{}
	for _, o := range h.operations {
		if o.Seen != "" {
			all[event{o.SeenAt, o.Seen}] = true
		}
		if o.Revision != 0 && (o.Kind == linear.Put || o.Done) {
			all[event{o.Revision, o.Value}] = true
		}
	}
	for _, r := range h.watches {
		for _, e := range r.events {
			all[e] = true
		}
	}
	return slices.SortedFunc(maps.Keys(all), func(a, b event) int { return cmp.Compare(a.revision, b.revision) })
}

// checkLinearizable omits the writes without a response whose value nobody has read. They explain no result, since even
// a failed swap reads, and each would double the search.
func (h *history) checkLinearizable() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	read := map[string]bool{}
	for _, o := range h.operations {
		if !o.Unknown {
			read[o.Seen] = true
			read[o.Old] = read[o.Old] || o.Done
		}
	}
	byEra := map[string][]linear.Operation{}
	for _, o := range slices.Backward(h.operations) {
		if o.Unknown && o.Kind == linear.Swap && read[o.Value] {
			o.Kind = linear.Put // it has succeeded, perhaps on a value that is omitted
		}
		if era, _, _ := strings.Cut(strings.TrimPrefix(o.Key, keysPrefix), "/"); !o.Unknown || read[o.Value] {
			byEra[era] = append(byEra[era], o)
		}
	}
	for _, operations := range byEra {
		withRevision := slices.DeleteFunc(slices.Clone(operations), func(o linear.Operation) bool { return o.Revision == 0 })
		if err := cmp.Or(linear.Order(withRevision), linear.Check(operations, time.Minute)); err != nil {
			return err
		}
	}
	return nil
}

func (h *history) checkWritesOnce() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	revisions := map[string]int64{}
	for _, e := range h.writes() {
		if first, twice := revisions[e.value]; twice {
			return fmt.Errorf("%q was written at the revisions %d and %d", e.value, first, e.revision)
		}
		revisions[e.value] = e.revision
	}
	for _, o := range h.operations {
		if o.Kind == linear.Swap && !o.Unknown && !o.Done && revisions[o.Value] != 0 {
			return fmt.Errorf("%v, but it was executed at revision %d", o, revisions[o.Value])
		}
	}
	return nil
}

func (h *history) checkWatches() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	writes := h.writes()
	for _, r := range h.watches {
		next, _ := slices.BinarySearchFunc(writes, r.from, func(e event, from int64) int { return cmp.Compare(e.revision, from) })
		for i, e := range r.events {
			if next+i == len(writes) || writes[next+i] != e {
				return fmt.Errorf("the watch of %s from revision %d got %v, but the writes were %v", r.program, r.from,
					r.events[max(0, i-2):i+1], writes[next+max(0, i-2):min(len(writes), next+i+1)])
			}
		}
	}
	return nil
}

// jobs is what producers and workers have seen of each job, by its unique body.
type jobs struct {
	mu  sync.Mutex
	all map[string]*job

	withHeader atomic.Int64 // the number that had only an Idempotency-Key
}

type job struct {
	added        time.Time
	ids          []int64
	acknowledged bool
	kept         bool // no restore can have removed it
	done         bool
}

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

// where returns the bodies of the jobs that no restore concerns, and for which a condition holds.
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
// Those of a job with only an Idempotency-Key last for half an hour, which exceeds a run.
func (js *jobs) remembered() int {
	recent := js.where(func(j *job) bool { return j.acknowledged && time.Since(j.added) < 2*time.Minute })
	return len(recent) + int(js.withHeader.Load())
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
	case last.process == nil || last.era != next.era:
	case last.isActive():
		return fmt.Errorf("%s got the lock while %s holds it", next.process.name, last.process.name)
	case next.token <= last.token:
		return fmt.Errorf("the token %d follows %d", next.token, last.token)
	}
	return nil
}
