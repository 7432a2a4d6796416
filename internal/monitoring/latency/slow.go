package latency

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Write is the slowest write of a period.
type Write struct {
	Time    time.Time // when it was answered
	Request string    // its kind
	User    string    // "": none, or unknown
	Took    time.Duration
	Stages  [stages]time.Duration // all 0: unknown
	During  []string              // what else the member did at the time
}

// The slowest write of each period of the last hour is remembered. A period is short, so
// that one slow write does not hide those of another kind.
const (
	period     = 10 * time.Second
	periodsMax = int64(time.Hour / period)
)

// Wrote is called for each answered write, with the index of its entry. It does nothing
// unless the write is the slowest of this period so far.
func (l *Recorder) Wrote(request string, index uint64, began time.Time, took time.Duration) {
	l.WroteAs(func() string { return "" }, request, index, began, took)
}

// WroteAs is Wrote for the write of a user. It calls user only if it records the write.
func (l *Recorder) WroteAs(user func() string, request string, index uint64, began time.Time, took time.Duration) {
	if l == nil {
		return
	}
	ended := l.moment(began) + Moment(took)
	now := int64(ended / Moment(period))
	if int64(took) <= l.slowest.Load() && now <= l.period.Load() {
		return
	}

	w := Write{Time: l.Time(ended), Request: request, Took: took, During: collections(began, l.Time(ended))}
	w.User = user()
	l.mu.Lock()
	defer l.mu.Unlock()
	slowest := &l.mu.writes[now%periodsMax]
	if now < l.period.Load() || (now == l.period.Load() && took <= slowest.Took) {
		return // another write was noted in the meantime
	}
	if e := l.mu.entries[index%entriesMax]; e.index == index {
		w.Stages = e.split(l.moment(began), ended)
	}
	w.During = append(l.mu.work.between(l.moment(began), ended), w.During...)
	*slowest = w
	l.period.Store(now)
	l.slowest.Store(int64(took))
}

// split divides the time of a write among the stages of its entry.
func (e *Entry) split(began, ended Moment) (parts [stages]time.Duration) {
	if e.queued == 0 || e.ends[Apply] == 0 {
		return parts
	}
	at := began
	for s := range stages {
		end := ended
		if s < Answer {
			end = min(max(e.ends[s], at), ended)
		}
		parts[s] = time.Duration(end - at)
		at = end
	}
	return parts
}

// Slowest returns the slowest write of each period of the last hour in which there were
// any, the newest first.
func (l *Recorder) Slowest() (all []Write) {
	l.mu.Lock()
	defer l.mu.Unlock()
	oldest := l.Now() - Moment(time.Hour)
	for _, w := range l.mu.writes {
		if w.Took > 0 && l.moment(w.Time) > oldest {
			all = append(all, w)
		}
	}
	slices.SortFunc(all, func(a, b Write) int { return b.Time.Compare(a.Time) })
	return all
}

// reasons say in words what a write waits for in each stage.
var reasons = [stages]string{
	Queue:     "waiting for earlier writes to reach the disk, or for a leader",
	Replicate: "waiting for the leader to put it into the log",
	Sync:      "waiting for this member's disk (fsync)",
	Quorum:    "waiting for other members (network, and their disks)",
	ApplyWait: "waiting for earlier writes to be applied",
	Apply:     "being applied",
	Answer:    "sending the response (CPU)",
}

// Reason says in words where the time of a write went. It leaves out what took less than a
// tenth of it.
func (w *Write) Reason() string {
	order := make([]Stage, stages)
	for i := range order {
		order[i] = Stage(i)
	}
	slices.SortStableFunc(order, func(a, b Stage) int { return int(w.Stages[b] - w.Stages[a]) })
	var parts []string
	for _, s := range order {
		if took := w.Stages[s]; took > 0 && took >= w.Took/10 {
			parts = append(parts, Text(took)+" "+reasons[s])
		}
	}
	if len(parts) == 0 {
		return Text(w.Took) + ": unknown"
	}
	return Text(w.Took) + ": " + strings.Join(parts, ", ")
}

// Text returns a duration with two digits, as people write it.
func Text(d time.Duration) string {
	switch {
	case d >= 10*time.Second:
		return fmt.Sprintf("%.0f s", d.Seconds())
	case d >= 100*time.Millisecond:
		return fmt.Sprintf("%.2g s", d.Seconds())
	}
	return fmt.Sprintf("%.2g ms", max(float64(d)/float64(time.Millisecond), 0.01))
}
