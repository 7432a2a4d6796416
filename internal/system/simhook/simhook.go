// Package simhook lets the simulation in test/world reach code that otherwise needs much data or a slow machine. It can lower
// the limits at which work is split, and delay the loops of a member. Nothing else turns a knob, and no result that a
// client sees may depend on one.
package simhook

import (
	"context"
	"sync/atomic"
)

// A Limit is a size beyond which work takes another path. Its usual value stays with the code that applies it.
type Limit struct {
	Name    string
	lowered int // 0: it has its usual value
	reached atomic.Int64
}

// Limits has all limits. The last word of a name is its unit.
var Limits []*Limit

func newLimit(name string) *Limit {
	l := &Limit{Name: name}
	Limits = append(Limits, l)
	return l
}

// The limits of members.
var (
	PacedClients   = newLimit("paced-clients")   // from which the interval of heartbeats is at its maximum; also at a proxy
	AdmissionSlots = newLimit("admission-slots") // beyond it, background work waits for a slot

	WatchQueue    = newLimit("watch-queue-events")   // beyond it, a stream drops events and reads history
	WatchRecent   = newLimit("watch-recent-bytes")   // older history is read from the table
	WatchPiece    = newLimit("watch-piece-bytes")    // of one piece of history, and of a fragment
	WatchRevision = newLimit("watch-revision-bytes") // a larger revision is encoded while it is sent
	RangeWhole    = newLimit("range-whole-bytes")    // a larger response is encoded while it is sent
	RangePiece    = newLimit("range-piece-keys")     // of the first piece of RangeStream
	FollowPiece   = newLimit("follow-piece-bytes")   // of the changes that a standby proposes together
	LeaseExpiry   = newLimit("lease-expiry-keys")    // that one command deletes
)

// The limits of proxies and clients.
var (
	ProxyQueue    = newLimit("proxy-queue-bytes")     // beyond it, a watcher is paused
	ProxyWhole    = newLimit("proxy-whole-bytes")     // a larger watch response is sent in pieces
	ViewPage      = newLimit("view-page-keys")        // that a view reads in one request
	FolderPage    = newLimit("folder-page-keys")      // that a command reads in one request
	ReleaseStep   = newLimit("release-step-keys")     // that a release writes in one transaction
	ReleasePage   = newLimit("release-page-bytes")    // of a page of a manifest
	StageList     = newLimit("stage-list-names")      // a stage with that many stores them in lists
	StageCanaries = newLimit("stage-canary-machines") // those of a larger stage wait for admission slots
	SettleChange  = newLimit("settle-change-keys")    // after a transaction this large, a follower waits for the keys to settle
)

// Apply returns the value of a limit.
func Apply[T ~int | ~int64](l *Limit, usual T) T {
	if l.lowered > 0 {
		return min(T(l.lowered), usual)
	}
	return usual
}

// Lower sets the limit for the whole process, before anything applies it.
func (l *Limit) Lower(to int) { l.lowered = to }

// Reach records that work has taken the path beyond the limit.
func (l *Limit) Reach() { l.reached.Add(1) }

// Reached returns the number of calls of Reach.
func (l *Limit) Reached() int64 { return l.reached.Load() }

// A Point is a place in a loop at which its goroutine holds no lock.
type Point int

// The points of a member.
const (
	AfterTimer  Point = iota // Raft's tick, or a wait of one of the leader's tasks, has ended
	BeforeApply              // committed entries are about to be applied
)

type delayKey struct{}

// WithDelay returns a context for server.Run, whose loops then call a function that may block.
func WithDelay(ctx context.Context, delay func(Point)) context.Context {
	return context.WithValue(ctx, delayKey{}, delay)
}

// DelayOf returns the function that a loop calls at its points.
func DelayOf(ctx context.Context) func(Point) {
	if delay, ok := ctx.Value(delayKey{}).(func(Point)); ok {
		return delay
	}
	return func(Point) {}
}

type earlyHoldKey struct{}

// WithEarlyHold returns a context in which a member honors --hold-format even while it bootstraps a cluster. That cluster then has the
// data format of the last release.
func WithEarlyHold(ctx context.Context) context.Context {
	return context.WithValue(ctx, earlyHoldKey{}, true)
}

// HoldsEarly reports whether a context comes from WithEarlyHold.
func HoldsEarly(ctx context.Context) bool { return ctx.Value(earlyHoldKey{}) != nil }
