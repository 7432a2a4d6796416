package subscriber

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/pause"
)

const (
	// RetryInterval is the usual delay after a failed attempt. A machine whose fault has passed thus recovers within the
	// time in which a dead one is noticed, and a broken reload runs only six times a minute.
	RetryInterval = services.DefaultTTL

	// HealthInterval is the time between the health checks of a target that has a candidate.
	HealthInterval = time.Second

	dueInterval = 2 * time.Second // the longest time between calls of Target.IsDue

	// applyGrace is how long Target.Apply may continue with a withdrawn candidate. Stopping it at once would interrupt a
	// working restart because another machine has failed.
	applyGrace = 30 * time.Second

	// stopGrace is how long the result of a callback that the program itself has canceled waits for the end of Run. A program
	// that shuts down cancels its own context first, and stops following last. Its error says nothing about the content, and
	// would roll a good release back.
	stopGrace = 5 * time.Second
)

// ErrWithdrawn is the cause that ends the callbacks of a candidate whose rollout has failed.
var ErrWithdrawn = errors.New("the candidate was withdrawn")

// A Subscriber delivers folders to the targets of one machine. Both sync and Folder.Follow run one, so they agree on when
// keys have settled, what an empty store means, which candidate applies, how long a callback may take, and what is
// reported. It calls Apply, Health and Done of all targets on one goroutine. Its fields must not change after Prepare.
type Subscriber struct {
	Targets []*Target

	// Machine is the name in the reports. A subscriber without one sends none, and receives no candidates.
	Machine string
	Tags    []string

	IgnoresReleases bool // it follows only the folders, and may see a part of a large release
	Once            bool // Run returns after one attempt of each target

	// After a large transaction, or after any with AlwaysSettle, the keys must stay unchanged for Settle. After others,
	// a target waits for Gather.
	Settle, Gather time.Duration
	AlwaysSettle   bool

	// Failed receives each failure to follow the store. An error ends Run. Recovered, if not nil, is called once all
	// folders are current again. The two are never called concurrently.
	Failed    func(error) error
	Recovered func(revision int64)

	// Reported receives the result of each attempt to send a report, except during an outage. It is required with Machine.
	Reported func(r machines.Report, err error, onlyShared bool)

	MayRead func(ctx context.Context, prefix string) bool // see Folder; it may be set until Run

	// HasPanicked, if not nil, reports whether a panic of another goroutine has ended the context of Run.
	HasPanicked func() bool

	source   *source
	reporter *reporter // nil without Machine
}

// A Target is something that uses keys, such as a directory or a program.
type Target struct {
	Name     string            // in reports
	Prefixes []string          // they do not overlap
	Selects  func(string) bool // restricts the keys with these prefixes; nil: all

	// Apply puts a snapshot into use. The context ends applyGrace after a candidate was withdrawn, or after ApplyTimeout
	// unless that is zero. A call that outlasts ApplyTimeout is reported as an error until it returns. It is never
	// abandoned, because the next would overtake it.
	Apply        func(context.Context, *Snapshot) (Effect, error)
	ApplyTimeout time.Duration

	// Health, if not nil, is called after Apply, and repeatedly during a rollout. Its context ends when the candidate is
	// withdrawn, and after HealthTimeout or, if that is zero, when it delays newer content. A failed call is repeated for
	// HealthGrace, unless the content is a candidate that has passed a check since it was installed.
	Health                     func(context.Context) error
	HealthTimeout, HealthGrace time.Duration

	// Done receives the result of Apply and Health. It returns the delay of the next attempt if nothing changes, or zero
	// for none. The subscriber may choose a shorter one for a candidate. An error ends Run.
	Done func(*Snapshot, error) (again time.Duration, _ error)

	IsDue  func() bool // if not nil, it is polled, and requests an attempt
	Denied func(error) // if not nil, it is called when the user turns out to lack the grant on the releases

	Kept release.Outline // of the data that an earlier process has left

	participant *Participant // nil if it ignores releases
	plain       *plainReader // nil unless it does, and has prefixes

	// Owned by Run.
	attempted bool
	last      release.Assignment // of the latest attempt, which may still be running
	hasPassed bool               // Health has succeeded since Apply last installed something
	again     time.Time          // the time of the next attempt; zero: none
	held      held

	mu struct {
		sync.Mutex
		candidate int64                   // the release of the running attempt, if that is a candidate
		withdraw  context.CancelCauseFunc // ends that attempt
	}
}

// An Effect is what a call of Target.Apply has done, also if it has failed.
type Effect struct {
	Installed bool // this call has replaced or reloaded something
	Reverted  bool // all that it has installed is the state before a candidate
	Broken    bool // after an error: the last state that worked is no longer intact
}

// Folder returns the folder in whose releases the target takes part.
func (t *Target) Folder() string { return machines.Report{Prefixes: t.Prefixes}.Folder() }

// Prepare must precede the other methods. It returns an error if a report cannot be stored.
func (f *Subscriber) Prepare() (err error) {
	f.source = newSource(f)
	if f.Machine != "" {
		f.reporter, err = newReporter(f)
	}
	return err
}

// Touch requests an attempt of a target within a delay, for a reason other than its keys. It is safe for concurrent use.
func (f *Subscriber) Touch(t *Target, delay time.Duration) { f.source.touch(t, delay) }

// Run follows the store until ctx ends, or until Failed or Done returns an error. It then withdraws the reports, except
// after a panic. The timeout limits each request.
func (f *Subscriber) Run(ctx context.Context, store kvstore.Store, timeout time.Duration) error {
	for _, t := range f.Targets {
		if len(t.Prefixes) == 0 {
			continue
		}
		t.held.outline = t.Kept
		folder := release.Folder{Store: store, Prefix: t.Folder(), Timeout: timeout, MayRead: f.MayRead}
		if f.IgnoresReleases {
			t.plain = &plainReader{folder: folder}
		} else {
			t.participant = newParticipant(folder, f.Machine)
		}
	}
	if f.reporter == nil {
		return f.follow(ctx, store, timeout)
	}
	return f.reporter.during(ctx, store, timeout, func() error { return f.follow(ctx, store, timeout) })
}

func (f *Subscriber) follow(ctx context.Context, store kvstore.Store, timeout time.Duration) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	// A view that fails ends the loop, but not a callback that is running.
	following, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for _, v := range f.source.views {
		wg.Go(func() { cancel(f.source.follow(following, store, timeout, v)) })
	}
	for _, t := range f.Targets {
		if t.participant == nil {
			continue
		}
		changed := func() {
			t.checkCandidate()
			f.Touch(t, 0)
		}
		wg.Go(func() { t.participant.Watch(following, changed, t.Denied) })
	}
	for {
		next, err := f.round(ctx, store, timeout)
		if err != nil || (f.Once && f.Targets[len(f.Targets)-1].attempted) {
			return err
		}
		select {
		case <-following.Done():
			return context.Cause(following)
		case <-f.source.wake:
		case <-time.After(time.Until(next)):
		}
	}
}

// round attempts the targets that are due, and returns when to look again.
func (f *Subscriber) round(ctx context.Context, store kvstore.Store, timeout time.Duration) (next time.Time, err error) {
	next = time.Now().Add(time.Hour)
	if slices.ContainsFunc(f.Targets, func(t *Target) bool { return t.IsDue != nil }) {
		next = time.Now().Add(dueInterval)
	}
	for i, t := range f.Targets {
		if f.Once && t.attempted {
			continue
		}
		if t.isDue() {
			f.Touch(t, 0)
		}
		s, due := f.source.take(t)
		if s != nil && !t.selectRelease(ctx, s) {
			s, due = nil, f.source.putBack(t, s)
		}
		if s != nil {
			s.store, s.timeout = store, timeout
			if err := f.attempt(ctx, i, s); err != nil {
				return next, err
			}
		}
		for _, at := range []time.Time{due, t.again} {
			if !at.IsZero() && at.Before(next) {
				next = at
			}
		}
		if !t.attempted { // the first attempts are in order, because a target may need the files of an earlier one
			break
		}
	}
	return next, nil
}

func (t *Target) isDue() bool {
	if !t.again.IsZero() && !time.Now().Before(t.again) {
		t.again = time.Time{}
		return true
	}
	return t.IsDue != nil && t.IsDue()
}

func (t *Target) selects(key string) bool { return t.Selects == nil || t.Selects(key) }

// selectRelease lays the changes of a candidate, or of a partly written release, over a snapshot. It returns false if
// the target must take another snapshot later.
func (t *Target) selectRelease(ctx context.Context, s *Snapshot) bool {
	if t.plain != nil {
		s.Head = t.plain.headFor(ctx, s, t.held)
	}
	if t.participant == nil {
		return true
	}
	if s.replaced {
		t.participant.noteReplacement(s.Lineage)
	}
	var err error
	s.Selection, err = t.participant.Select(ctx, s.Lineage, s.changed, s.asOf)
	if errors.Is(err, release.ErrStale) || failover.Transient(err) || kvstore.NeedsLogin(err) {
		return false
	}
	prefix := t.Folder()
	if err != nil {
		s.Err = fmt.Errorf("reading the releases of %q: %w", prefix, err)
	}
	s.LayOver(s.Keys, prefix, func(key string) bool {
		return t.selects(key) && slices.ContainsFunc(t.Prefixes, func(p string) bool { return strings.HasPrefix(key, p) })
	})
	return true
}

// attempt delivers a snapshot to a target, reports the result, and schedules the next attempt.
func (f *Subscriber) attempt(ctx context.Context, index int, s *Snapshot) error {
	t := f.Targets[index]
	t.last = s.Assignment
	restored := t.held.receive(s)
	s.Reset = s.Reset || (s.Source == lineage.OtherSource && len(s.Keys) == 0) // also once the held keys were restored
	broken, failure := f.try(ctx, index, s)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	t.held.record(s, failure)
	if failure == errSuperseded { // the attempt has no result to report
		t.again = time.Now()
		return nil
	}
	delay, err := t.Done(s, failure)
	if err != nil {
		return err
	}
	t.attempted, t.again = true, time.Time{}
	switch {
	case s.IsCandidate() && failure != nil:
		t.again = time.Now() // the participant then selects the previous configuration
	case restored && failure == nil:
		t.again = time.Now() // to report that the folder is still empty
	case s.IsCandidate() && t.Health != nil:
		t.again = time.Now().Add(HealthInterval)
	case delay > 0:
		t.again = time.Now().Add(delay)
	}
	if f.reporter != nil {
		f.reporter.set(index, s, failure, broken)
	}
	return nil
}

// try calls Apply and Health.
func (f *Subscriber) try(ctx context.Context, index int, s *Snapshot) (broken bool, err error) {
	t := f.Targets[index]
	selected, withdraw := context.WithCancelCause(ctx)
	defer withdraw(nil)
	defer func() {
		if f.reporter != nil && (errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled) {
			pause.For(selected, stopGrace)
		}
	}()
	if s.IsCandidate() {
		t.setCandidate(s.Release, withdraw)
		defer t.setCandidate(0, nil)
		t.checkCandidate()
		defer f.reporter.after(release.TryingDelay, index, func(r *machines.Report) { r.Trying = r.Trial.Rollout != s.Rollout })()
	}
	effect, err := f.apply(ctx, selected, index, s)
	if effect.Installed {
		t.hasPassed = false
	}
	if t.participant != nil {
		t.participant.noteEffect(s.Selection, effect, err)
	}
	if err == nil && !s.IsCandidate() {
		t.held.outline = s.Outline
	}
	if err != nil || t.Health == nil {
		return effect.Broken && err != nil, err
	}
	err = f.checkHealth(selected, t, s)
	return err != nil, err
}

// apply calls Apply within its limits. selected ends when a candidate is withdrawn.
func (f *Subscriber) apply(ctx, selected context.Context, index int, s *Snapshot) (Effect, error) {
	t := f.Targets[index]
	applying, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	defer context.AfterFunc(selected, func() {
		if pause.For(applying, applyGrace) {
			stop(ErrWithdrawn)
		}
	})()
	if t.ApplyTimeout == 0 {
		return t.Apply(applying, s)
	}
	overdue := fmt.Errorf("the update has not finished within %v", t.ApplyTimeout)
	defer f.reporter.after(t.ApplyTimeout, index, func(r *machines.Report) { r.Error = overdue.Error() })()
	limited, cancel := context.WithTimeoutCause(applying, t.ApplyTimeout, overdue)
	defer cancel()
	return t.Apply(limited, s)
}

func (t *Target) setCandidate(release int64, withdraw context.CancelCauseFunc) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.candidate, t.mu.withdraw = release, withdraw
}

// checkCandidate ends the running attempt of a candidate that is neither selected nor promoted.
func (t *Target) checkCandidate() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.withdraw != nil && t.participant.assigned() != t.mu.candidate {
		t.mu.withdraw(ErrWithdrawn)
	}
}
