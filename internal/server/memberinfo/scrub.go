package memberinfo

import (
	"context"

	"github.com/kvorum/kvorum/internal/monitoring/health"
)

// Scrubber is a member that can remove deleted and compacted values from the files of all members.
type Scrubber interface {
	// StartScrub starts a scrub on every member, or on none if one is not ready. The error is for operators.
	StartScrub(ctx context.Context) ([]Scrub, error)

	// Scrubs returns the state of the last scrub on every member.
	Scrubs(ctx context.Context) []Scrub
}

// States of a Scrub.
const (
	ScrubIdle    = "idle" // the member has not scrubbed since it started
	ScrubRunning = "running"
	ScrubDone    = "done"
	ScrubFailed  = "failed"
	ScrubUnknown = "unknown" // the member cannot be asked
)

// Scrub is the state of the last scrub on one member.
type Scrub = health.Scrub
