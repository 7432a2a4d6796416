package client

import (
	"runtime"
	"sync/atomic"
)

// A panicFlag remembers that Close was called by a panic, so that the end of the program does not look orderly.
type panicFlag struct{ atomic.Bool }

// check sets the flag if the goroutine is running the deferred calls of a panic. It reads the stack, because recover works only
// directly in a deferred function, and would stop the panic.
func (f *panicFlag) check() {
	callers := make([]uintptr, 256)
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)])
	for more := true; more; {
		var frame runtime.Frame
		if frame, more = frames.Next(); frame.Function == "runtime.gopanic" {
			f.Store(true)
		}
	}
}
