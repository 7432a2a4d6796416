// Package latency measures where the time of writes goes. A write passes the stages
// below. All but the last are measured for each entry of the log, since an entry holds
// many writes: a few readings of the clock and one short lock for each of them.
//
//	latency.go  stages, and the times of recent entries
//	slow.go     the slowest writes of the last hour
//	work.go     what else the member did at a time
//
// The times of an entry are also the spans of a trace: see package tracing.
package latency

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// Stage is one step in the processing of a write.
type Stage int

// The stages in their order. The first begins when a write is ready to be proposed, each
// of the others when the one before has ended.
const (
	Queue Stage = iota // until it is proposed: the disk has not finished earlier entries, or there is no leader
	// Until its entry has reached the log of this member: on a follower, a round trip to the leader.
	Replicate
	Sync      // until the entry is synced here
	Quorum    // until it is committed: a quorum has synced it
	ApplyWait // until earlier entries are applied
	Apply     // until it is applied and watchers are notified
	Answer    // until the response is sent
	stages
)

var names = [stages]string{"queue", "replicate", "sync", "quorum", "apply_wait", "apply", "answer"}

// String returns the name of a stage in metrics, traces and the HTTP API.
func (s Stage) String() string { return names[s] }

// Moment is the time elapsed since the Recorder was created. 0 means unknown.
type Moment time.Duration

// Entry is when an entry of the log passed the stages on this member.
type Entry struct {
	index  uint64
	queued Moment         // when its oldest write was queued; 0 if another member proposed it
	ends   [Answer]Moment // end of each stage that is measured per entry
}

// Stage returns when an entry was in a stage. It returns false if that is unknown, as are
// the first two stages except on the member that has proposed the entry.
func (e *Entry) Stage(s Stage) (begin, end Moment, known bool) {
	begin = e.queued
	if s > 0 {
		begin = e.ends[s-1]
	}
	end = e.ends[s]
	return begin, max(begin, end), begin != 0 && end != 0
}

// entriesMax is how many entries are remembered, so that a late response still finds its entry.
const entriesMax = 4096

// Recorder holds the measurements of one member. Its methods may be called from any
// goroutine. A nil Recorder measures nothing.
type Recorder struct {
	// Immutable after New.
	start  time.Time
	stages [stages]*metric.Histogram

	// A write is noted if it takes longer than slowest, or if the period has ended.
	slowest atomic.Int64
	period  atomic.Int64

	mu struct {
		sync.Mutex
		entries [entriesMax]Entry // by index
		writes  [periodsMax]Write // the slowest of each period
		work    work
	}
}

// New returns a Recorder whose metrics r exports.
func New(r *metric.Registry) *Recorder {
	l := &Recorder{start: time.Now().Add(-1)} // no Moment is 0
	family := r.Histograms("kvorum_write_stage_seconds", "Time that writes of this member's clients spend in each stage; see docs/reference/tracing.md.", metric.Doubling(0.0001, 18), "stage")
	for s := range l.stages {
		l.stages[s] = family.With(Stage(s).String())
	}
	return l
}

// Now returns the current moment.
func (l *Recorder) Now() Moment {
	if l == nil {
		return 0
	}
	return l.moment(time.Now())
}

func (l *Recorder) moment(t time.Time) Moment { return Moment(t.Sub(l.start)) }

// Time returns the time of a moment.
func (l *Recorder) Time(m Moment) time.Time { return l.start.Add(time.Duration(m)) }

// Passed records that the entries from first to last have left a stage. An entry is known
// from the end of Replicate.
func (l *Recorder) Passed(s Stage, first, last uint64, at Moment) {
	if l == nil {
		return
	}
	if last-first >= entriesMax {
		first = last - entriesMax + 1
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := first; i <= last; i++ {
		e := &l.mu.entries[i%entriesMax]
		if s == Replicate {
			*e = Entry{index: i}
		}
		if e.index == i {
			e.ends[s] = at
		}
	}
}

// Proposed records that this member has proposed an entry, and since when the oldest of
// its writes was waiting.
func (l *Recorder) Proposed(index uint64, queued, proposed Moment) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := &l.mu.entries[index%entriesMax]; e.index == index {
		e.queued, e.ends[Queue] = queued, proposed
	}
}

// Applied records that an entry with a number of writes was applied, and returns its times.
func (l *Recorder) Applied(index uint64, writes int, began, ended time.Time) Entry {
	if l == nil {
		return Entry{}
	}
	l.mu.Lock()
	e := &l.mu.entries[index%entriesMax]
	if e.index != index { // it was in the log when the member started
		l.mu.Unlock()
		return Entry{}
	}
	e.ends[ApplyWait], e.ends[Apply] = l.moment(began), l.moment(ended)
	applied := *e
	l.mu.Unlock()

	if applied.queued != 0 {
		for s := range Answer {
			if begin, end, known := applied.Stage(s); known {
				l.stages[s].ObserveN(time.Duration(end-begin).Seconds(), uint64(writes))
			}
		}
	}
	return applied
}

// Answered records that writes were answered some time after they had been applied.
func (l *Recorder) Answered(writes int, took time.Duration) {
	l.stages[Answer].ObserveN(took.Seconds(), uint64(writes))
}
