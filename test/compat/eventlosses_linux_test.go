//go:build process

package compat

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// A loss is something that the user of a program notices.
type loss int

const (
	demotion loss = iota // PostgreSQL is shut down
	lostLock             // also a lost leadership or session
	endedWatch
	hang // the program does not serve again although all members do
	failedCall
	secondWithoutService
	lossKinds
)

// lossNames begin the lines with which the scripts in testdata/foreign report a loss.
var lossNames = [secondWithoutService]string{"demotion", "lost lock", "ended watch", "hang", "failed call"}

// losses has a count for each kind of loss.
type losses [lossKinds]float64

// worst returns the higher count of each kind.
func (l losses) worst(other losses) losses {
	for kind := range l {
		l[kind] = max(l[kind], other[kind])
	}
	return l
}

// exceeds reports whether l has more of some loss than chance explains. Chance decides which calls are in progress at a member when
// it fails, and how long an election takes.
func (l losses) exceeds(other losses) bool {
	for kind := range lossKinds {
		if kind < failedCall && l[kind] > 0 && other[kind] == 0 || l[kind] > 1.5*other[kind]+2 {
			return true
		}
	}
	return false
}

func (l losses) String() string {
	var parts []string
	for kind, name := range lossNames {
		noun := name[strings.IndexByte(name, ' ')+1:]
		switch {
		case l[kind] == 0:
		case loss(kind) != failedCall: // the first one matters
			parts = append(parts, noun)
		case l[kind] == 1:
			parts = append(parts, "1 call")
		default:
			parts = append(parts, fmt.Sprintf("%.0f calls", l[kind]))
		}
	}
	if seconds := l[secondWithoutService]; seconds > 0 {
		parts = append(parts, fmt.Sprintf("%.0f s", seconds))
	}
	if parts == nil {
		return "nothing"
	}
	return strings.Join(parts, ", ")
}

// gapMin is the shortest time between two successes that counts as time without service. All programs are used at least twice as often.
const gapMin = time.Second

// A meter counts the losses of one running program.
type meter struct {
	mu      sync.Mutex
	losses  losses
	details [lossKinds]string // the last cause of each kind
	last    time.Time         // of the last success; zero while the program does not run, and until its first one
}

// served records a success.
func (m *meter) served() { m.moveTo(time.Now()) }

// ended records that the program has ended. The time until it is started again is not its fault.
func (m *meter) ended() { m.moveTo(time.Time{}) }

func (m *meter) moveTo(last time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if gap := time.Since(m.last); !m.last.IsZero() && gap >= gapMin {
		m.losses[secondWithoutService] += gap.Seconds()
	}
	m.last = last
}

func (m *meter) lose(kind loss, detail any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.losses[kind]++
	m.details[kind] = fmt.Sprintf("%.200s", fmt.Sprint(detail))
}

// called records the result of a call.
func (m *meter) called(err error) {
	if err != nil {
		m.lose(failedCall, err)
	} else {
		m.served()
	}
}

// read records a line of a script: "ok", or the name of a loss and its cause.
func (m *meter) read(line string) {
	name, detail, _ := strings.Cut(line, ": ")
	for kind := range secondWithoutService {
		if name == lossNames[kind] {
			m.lose(kind, detail)
		}
	}
	if name == "ok" {
		m.served()
	}
}

func (m *meter) servedSince(t time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.last.After(t)
}

// take returns the losses since its last call.
func (m *meter) take() (l losses, details []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	l, details = m.losses, slices.DeleteFunc(slices.Clone(m.details[:]), func(detail string) bool { return detail == "" })
	m.losses, m.details = losses{}, [lossKinds]string{}
	return l, details
}

func TestLosses_ExceedOthersOnlyBeyondChance(t *testing.T) {
	for _, c := range []struct {
		own, other losses
		want       bool
	}{
		{losses{demotion: 1}, losses{failedCall: 30}, true},
		{losses{endedWatch: 1}, losses{endedWatch: 1}, false},
		{losses{failedCall: 1}, losses{}, false},
		{losses{failedCall: 9}, losses{failedCall: 3, lostLock: 1}, true},
		{losses{secondWithoutService: 15}, losses{secondWithoutService: 12}, false},
		{losses{secondWithoutService: 5}, losses{secondWithoutService: 1}, true},
	} {
		if got := c.own.exceeds(c.other); got != c.want {
			t.Errorf("%v exceeds %v: %t, want %t", c.own, c.other, got, c.want)
		}
	}
}
