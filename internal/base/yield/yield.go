// Package yield holds the result type of the deprecated latency.Recorder.Pacer, whose signature is released.
package yield

import "time"

// Pacer never pauses. It may be nil.
type Pacer struct{}

// Observe does nothing.
func (*Pacer) Observe(time.Duration, time.Time) {}

// Pauses returns a function that returns 0.
func (*Pacer) Pauses() func(bytes int) time.Duration { return func(int) time.Duration { return 0 } }

// Steps returns a function that does nothing.
func (*Pacer) Steps() func(bytes int) { return func(int) {} }
