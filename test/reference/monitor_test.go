//go:build process

package reference

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"
)

// A feature is one team's use of a part of kvorum. Its methods run on the goroutine of its subtest, and fail that test.
type feature interface {
	// check changes something, waits for the effect, and verifies that no invariant has been broken since the start.
	// It may be called during any operation, so it retries failed requests. Rounds are numbered from 1.
	check(round int)

	// finish verifies what shows only at the end, such as an empty queue.
	finish()
}

// pauseMax limits the pause between two checks of a feature. It is random, so that checks meet all phases of an operation.
const pauseMax = 8 * time.Second

// A monitor checks the features continuously, each in its own subtest. The first failure ends all of them.
type monitor struct {
	t      *testing.T
	ctx    context.Context // canceled by a failure
	cancel context.CancelFunc

	runners   []*runner
	finishing chan struct{} // closed to make the features finish
	running   sync.WaitGroup
}

// A runner is the subtest of one feature.
type runner struct {
	requests chan chan<- struct{} // asks for a check now; the runner then closes the received channel
	ended    chan struct{}
}

func newMonitor(t *testing.T) *monitor {
	ctx, cancel := context.WithCancel(t.Context())
	return &monitor{t: t, ctx: ctx, cancel: cancel, finishing: make(chan struct{})}
}

// start starts a feature of a team.
func (m *monitor) start(team *team, name string, start func(*client) feature) {
	r := &runner{requests: make(chan chan<- struct{}), ended: make(chan struct{})}
	m.runners = append(m.runners, r)
	m.running.Go(func() {
		defer close(r.ended)
		passed := m.t.Run(team.name+"/"+name, func(t *testing.T) { m.run(r, start(team.client(t))) })
		if !passed {
			m.cancel()
		}
	})
}

func (m *monitor) run(r *runner, f feature) {
	for round := 1; ; round++ {
		select {
		case <-time.After(rand.N(pauseMax)):
			f.check(round)
		case checked := <-r.requests:
			f.check(round)
			close(checked)
		case <-m.finishing:
			f.finish()
			return
		case <-m.ctx.Done():
			return
		}
	}
}

// confirm waits until each feature has passed a check that began after the call.
func (m *monitor) confirm() {
	var confirming sync.WaitGroup
	for _, r := range m.runners {
		confirming.Go(func() {
			checked := make(chan struct{})
			select {
			case r.requests <- checked:
			case <-r.ended:
			}
			select {
			case <-checked:
			case <-r.ended:
			}
		})
	}
	confirming.Wait()
	m.stopIfFailed()
}

// outlive lets the features run until a TTL that starts now has expired.
func (m *monitor) outlive(ttl time.Duration) {
	select {
	case <-time.After(ttl + time.Second): // TTLs last up to a second longer
	case <-m.ctx.Done():
	}
	m.stopIfFailed()
}

// finish ends the features after their final checks.
func (m *monitor) finish() {
	close(m.finishing)
	m.running.Wait()
	m.stopIfFailed()
}

// abort ends the features that still run.
func (m *monitor) abort() {
	m.cancel()
	m.running.Wait()
}

func (m *monitor) stopIfFailed() {
	if m.t.Failed() {
		m.t.FailNow()
	}
}
