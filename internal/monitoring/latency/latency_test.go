package latency

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// pass lets an entry with two writes pass all stages. Each stage ends at a time after base.
func pass(l *Recorder, index uint64, base Moment, queued time.Duration, ends ...time.Duration) {
	at := func(d time.Duration) Moment { return base + Moment(d) }
	l.Passed(Replicate, index, index, at(ends[1]))
	l.Passed(Sync, index, index, at(ends[2]))
	l.Passed(Quorum, index, index, at(ends[3]))
	if queued >= 0 {
		l.Proposed(index, at(queued), at(ends[0]))
	}
	l.Applied(index, 2, l.Time(at(ends[4])), l.Time(at(ends[5])))
}

func TestWrote_SaysWhereTheTimeWent(t *testing.T) {
	const ms = time.Millisecond
	l := New(nil)
	base := l.Now()
	l.mu.work.finish(interval{"flush of the table", base + Moment(100*ms), base + Moment(5000*ms)})
	pass(l, 7, base, 10*ms, 20*ms, 21*ms, 721*ms, 725*ms, 725*ms, 740*ms)
	l.Wrote("Put", 7, l.Time(base), 800*ms)

	all := l.Slowest()
	if len(all) != 1 {
		t.Fatalf("%d writes, want 1", len(all))
	}
	w := all[0]
	if got, want := w.Reason(), "0.8 s: 0.7 s waiting for this member's disk (fsync)"; got != want {
		t.Errorf("the reason is %q, want %q", got, want)
	}
	want := [stages]time.Duration{20 * ms, 1 * ms, 700 * ms, 4 * ms, 0, 15 * ms, 60 * ms}
	if w.Stages != want {
		t.Errorf("stages %v, want %v", w.Stages, want)
	}
	if !slices.Contains(w.During, "flush of the table for 0.7 s") {
		t.Errorf("nothing says that the table was flushed: %q", w.During)
	}
}

func TestWrote_KeepsTheSlowestOfEachPeriod(t *testing.T) {
	l := New(nil)
	l.start = l.start.Add(-time.Hour / 2)
	begin := Moment(period) * 3
	for _, w := range []struct {
		period Moment
		took   time.Duration
	}{{0, 5}, {0, 9}, {0, 7}, {1, 3}, {1, 2}, {3, 1}} {
		l.Wrote("Put", 1, l.Time(begin+w.period*Moment(period)), w.took)
	}
	var took []time.Duration
	for _, w := range l.Slowest() {
		took = append(took, w.Took)
		if !strings.HasSuffix(w.Reason(), ": unknown") {
			t.Errorf("an entry without times has the reason %q", w.Reason())
		}
	}
	if want := []time.Duration{1, 3, 9}; !slices.Equal(took, want) {
		t.Errorf("slowest writes %v, want %v", took, want)
	}
}

func TestApplied_CountsOnlyWritesOfOwnClients(t *testing.T) {
	r := new(metric.Registry)
	l := New(r)
	base := l.Now()
	ends := []time.Duration{1, 2, 3, 4, 5, 6}
	pass(l, 1, base, 0, ends...)
	pass(l, 2, base, -1, ends...) // another member has proposed it
	for s := range Answer {
		if n := r.Value("kvorum_write_stage_seconds", s.String()); n != 2 {
			t.Errorf("%s: %v writes, want 2", s, n)
		}
	}
}

func TestRecorder_ForgetsOldEntries(t *testing.T) {
	l := New(nil)
	l.Passed(Replicate, 1, 3*entriesMax, l.Now())
	l.Passed(Sync, 1, 3*entriesMax, l.Now())
	now := time.Now()
	if e := l.Applied(1, 1, now, now); e.index != 0 {
		t.Errorf("entry 1 is still known: %+v", e)
	}
	if e := l.Applied(3*entriesMax, 1, now, now); e.index == 0 {
		t.Error("the last entry is unknown")
	}
}

// BenchmarkEntry measures all that is done for an entry, and for a write that is not slow.
func BenchmarkEntry(b *testing.B) {
	l := New(new(metric.Registry))
	b.ReportAllocs()
	for i := uint64(1); b.Loop(); i++ {
		now := time.Now()
		queued, proposed := l.Now(), l.Now()
		l.Passed(Replicate, i, i, l.Now())
		l.Passed(Sync, i, i, l.Now())
		l.Passed(Quorum, i, i, l.Now())
		l.Proposed(i, queued, proposed)
		l.Applied(i, 1, now, now)
		l.Wrote("Put", i, now, 1)
	}
}
