//go:build process

package world

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// errPanic ends the context of a process whose main function is about to panic.
var errPanic = errors.New("integer divide by zero")

// canPanic reports whether the process uses package client. A panic of any other looks like a kill.
func (p *process) canPanic() bool { return strings.HasPrefix(p.name, "program") }

// panicIfDue is deferred after Client.Close, which then runs during the panic.
func (p *process) panicIfDue() {
	if context.Cause(p.ctx) == errPanic {
		panic(errPanic)
	}
}

// containPanic is deferred, and keeps the panic of a simulated process from ending the run.
func containPanic() {
	if cause := recover(); cause != nil && cause != errPanic {
		panic(cause)
	}
}

// doom ends a process that is loading the version of a pipeline, unless it has another one in time. delay extends its life.
func (p *process) doom(by *pipeline, delay time.Duration) {
	kind := kindOf(by.version)
	if kind == panickingRelease && by.life == 0 && p.canPanic() {
		p.keepDown(by)
		p.signal(nil)
		runtime.Goexit() // it runs the deferred calls as a panic in Apply does, which would end the whole run
	}
	p.w.running.Go(func() {
		if pause.For(p.ctx, max(by.life, delay, time.Microsecond)) && p.service.loaded.Load().version() == by.version {
			p.end(kind, by)
		}
	})
}

// end ends a process as a kind of release does.
func (p *process) end(kind string, by *pipeline) {
	p.keepDown(by)
	switch {
	case kind == exitingRelease:
		p.terminate()
	case kind == panickingRelease && p.canPanic():
		p.signal(errPanic)
	default:
		p.kill()
	}
}

// keepDown holds the machine's supervisor back for as long as a pipeline asks for that.
func (m *machine) keepDown(by *pipeline) {
	if by.down == nil {
		return
	}
	resume := m.strike(muting(func(m *machine) func() { return raise(&m.down) }))
	m.w.running.Go(func() {
		<-by.down
		resume()
	})
}
