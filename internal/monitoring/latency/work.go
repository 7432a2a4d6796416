package latency

import (
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/kvorum/kvorum/internal/system/ring"
)

// doneMax is how many finished pieces of work are remembered.
const doneMax = 256

// work is what a member does besides answering requests.
type work struct {
	running []interval           // end is 0
	done    ring.Queue[interval] // at most doneMax
}

type interval struct {
	what       string
	begin, end Moment
}

// Working records that some work begins or ends.
func (l *Recorder) Working(what string, begins bool) {
	if l == nil {
		return
	}
	now := l.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	w := &l.mu.work
	if begins {
		w.running = append(w.running, interval{what: what, begin: now})
	} else if i := slices.IndexFunc(w.running, func(i interval) bool { return i.what == what }); i >= 0 {
		w.finish(interval{what, w.running[i].begin, now})
		w.running = slices.Delete(w.running, i, i+1)
	}
}

// Late records that a timer fired late, which happens if the process gets too little
// processor time.
func (l *Recorder) Late(by time.Duration) {
	if l == nil {
		return
	}
	now := l.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.work.finish(interval{"wait for a processor", now - Moment(by), now})
}

func (w *work) finish(i interval) {
	if w.done.Len() == doneMax {
		w.done.Pop()
	}
	w.done.Push(i)
}

// between returns in words what was done in a time, the longest first.
func (w *work) between(begin, end Moment) (all []string) {
	var sums []interval // begin is 0
	for _, i := range append(w.done.AppendTo(nil), w.running...) {
		if i.end == 0 {
			i.end = end
		}
		shared := min(i.end, end) - max(i.begin, begin)
		if shared <= 0 {
			continue
		}
		at := slices.IndexFunc(sums, func(s interval) bool { return s.what == i.what })
		if at < 0 {
			at, sums = len(sums), append(sums, interval{what: i.what})
		}
		sums[at].end = min(sums[at].end+shared, end-begin)
	}
	slices.SortStableFunc(sums, func(a, b interval) int { return int(b.end - a.end) })
	for _, s := range sums {
		all = append(all, fmt.Sprintf("%s for %s", s.what, Text(time.Duration(s.end))))
	}
	return all
}

// collections returns in words how often the garbage collector ran in a time, or nothing.
func collections(begin, end time.Time) []string {
	var s debug.GCStats
	debug.ReadGCStats(&s)
	count, paused := 0, time.Duration(0)
	for i, at := range s.PauseEnd {
		if at.After(begin) && at.Before(end) {
			count++
			paused += s.Pause[i]
		}
	}
	if count == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s with pauses of %s", english.Plural(count, "garbage collection", ""), Text(paused))}
}
