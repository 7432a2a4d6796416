package pace

import (
	"slices"
	"testing"
	"time"
)

// settle lets clients send heartbeats for a minute, each after the pause that it derives from the interval.
func settle(connections int64, clients int, pause func(Interval) time.Duration) (*Pacer, time.Time) {
	p, start := &Pacer{Clients: func() int64 { return connections }}, time.Unix(0, 0)
	due := make([]time.Duration, clients)
	for now := time.Duration(0); now < time.Minute; now = slices.Min(due) {
		due[slices.Index(due, now)] += pause(p.Book(start.Add(now)))
	}
	return p, start.Add(time.Minute)
}

func usualPause(i Interval) time.Duration { return max(i.Duration(), time.Second) }

func TestPacer_FollowsTheActiveClients(t *testing.T) {
	const ms = time.Millisecond
	for name, test := range map[string]struct {
		connections int64
		clients     int
		pause       func(Interval) time.Duration
		least, most time.Duration
	}{
		"three beside idle connections": {5000, 3, usualPause, 0, 40 * ms},
		"one that floods":               {3, 1, func(Interval) time.Duration { return ms }, 0, 40 * ms},
		"half of the slots":             {420, 140, usualPause, 1600 * ms, 1700 * ms},
		"more than the slots":           {1000, 333, usualPause, 3000 * ms, IntervalMax.Duration()},
	} {
		p, _ := settle(test.connections, test.clients, test.pause)
		if got := p.Interval().Duration(); got < test.least || got > test.most {
			t.Errorf("%s: the interval is %v", name, got)
		}
	}
}

func TestPacer_OutlastsAFreezeButNotItsClients(t *testing.T) {
	p, now := settle(1000, 333, usualPause)
	if got := p.Book(now.Add(time.Minute)).Duration(); got < 2*time.Second {
		t.Errorf("after a freeze, the interval is %v", got)
	}
	for i := range 4 {
		p.Book(now.Add(time.Minute + time.Duration(i+1)*time.Second))
	}
	if got := p.Interval().Duration(); got > 20*time.Millisecond {
		t.Errorf("with one client left, the interval is %v", got)
	}
}
