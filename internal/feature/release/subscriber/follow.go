package subscriber

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// Handler is the program's side of Follow.
type Handler struct {
	// Apply receives the first content, and each one with other keys or values. An error rejects it. Target.Apply
	// says when its context ends.
	Apply        func(context.Context, release.Content) error
	ApplyTimeout time.Duration // default: DefaultApplyTimeout

	// Health, if not nil, is called after Apply, and every HealthInterval while the content is a candidate. Target.Health
	// says when its context ends. A call that then does not return within healthExit has failed, and no longer delays
	// Apply. Otherwise the two are never called concurrently.
	Health        func(context.Context) error
	HealthTimeout time.Duration // default: none

	// Accepted, if not nil, receives each content that has passed Apply and Health, unless it is a candidate.
	Accepted func(release.Content)

	// Kept has the Keys that the program already has of the folder, if any, with their Lineage and Outline.
	Kept release.Content

	// Withheld, if not nil, is called instead of Apply if the folder lacks the program's keys, and may not have deleted them.
	Withheld func(error)

	// Failed, if not nil, receives the errors that Follow outlasts, and Slow those of callbacks that take too long.
	// Both may be called concurrently.
	Failed, Slow func(error)

	HasPanicked func() bool // see Subscriber
}

const (
	// DefaultApplyTimeout is the default of Handler.ApplyTimeout: the time that a stage waits for a machine by default.
	DefaultApplyTimeout = time.Minute

	healthExit = HealthInterval
	slowApply  = services.DefaultTTL

	// DefaultSettle is the usual value of Subscriber.Settle.
	DefaultSettle = 250 * time.Millisecond
)

// Follow delivers the folder to a program, and reports the results, until ctx ends or the user may not read the folder.
// A machine without a name sends no reports, and needs no other permission.
func Follow(ctx context.Context, f release.Folder, m release.Machine, h Handler) error {
	if _, err := f.NewReport(m); err != nil && m.Name != "" {
		return err
	}
	for _, hook := range []*func(error){&h.Withheld, &h.Failed, &h.Slow} {
		if *hook == nil {
			*hook = func(error) {}
		}
	}
	p := &program{Handler: h, prefix: f.Prefix, hasKeys: len(h.Kept.Keys) > 0, checking: make(chan struct{}, 1)}
	defer p.running.Wait()
	t := &Target{Name: cmp.Or(m.Target, f.Prefix), Prefixes: []string{f.Prefix}, Apply: p.apply, Done: p.done}
	t.ApplyTimeout = cmp.Or(h.ApplyTimeout, DefaultApplyTimeout)
	if p.hasKeys {
		t.Kept = h.Kept.Outline
		t.held = held{keys: map[string][]byte{}, lineageID: h.Kept.Lineage}
		for name, value := range h.Kept.Keys {
			t.held.keys[f.Prefix+name] = value
		}
	}
	if h.Health != nil {
		t.Health, t.HealthTimeout = p.checkHealth, h.HealthTimeout
	}
	if m.Name != "" {
		t.Denied = func(err error) { h.Failed(needsGrant(err, permission.Read, release.Subject(f.Prefix))) }
	}
	subscriber := Subscriber{
		Targets: []*Target{t}, Machine: m.Name, Tags: m.Tags, Settle: DefaultSettle, Failed: p.failed, Reported: p.reported,
		HasPanicked: h.HasPanicked, MayRead: f.MayRead,
	}
	if err := subscriber.Prepare(); err != nil {
		return err
	}
	return subscriber.Run(ctx, f.Store, f.Timeout)
}

// A program is the target behind a Handler.
type program struct {
	// Immutable.
	Handler
	prefix   string
	checking chan struct{} // capacity 1: holds a value while Health runs
	running  sync.WaitGroup

	// Owned by the subscriber's goroutine.
	applied map[string][]byte // what Apply has last accepted; nil after a rejection
	hasKeys bool              // the program has content that an empty folder would erase
}

func (p *program) failed(err error) error {
	if release.IsDenial(err) {
		return err
	}
	p.Failed(err)
	return nil
}

func (p *program) reported(r machines.Report, err error, onlyShared bool) {
	switch err = release.ForRollouts(err, onlyShared); {
	case release.IsDenial(err):
		p.Failed(needsGrant(err, permission.ReadWrite, r.Subject()))
	case services.InUse(err):
		p.Failed(fmt.Errorf("another process reports as %q, so this one takes no part in rollouts: %w", r.Machine, err))
	case err != nil:
		p.Failed(err)
	}
}

func needsGrant(denial error, access string, subject permission.Subject) error {
	return fmt.Errorf("%w; to take part in rollouts, run: %s", denial, permission.GrantCommand("kvorum", permission.AnyRole, access, subject.Arguments("")))
}

func (p *program) contentOf(s *Snapshot) release.Content {
	c := release.Content{Keys: map[string][]byte{}, Revision: s.Revision, Release: s.Release, Candidate: s.IsCandidate(), Lineage: s.Lineage}
	c.Outline = s.Outline
	for key, value := range s.Keys {
		c.Keys[key[len(p.prefix):]] = value
	}
	return c
}

func (p *program) apply(ctx context.Context, s *Snapshot) (Effect, error) {
	if s.Err != nil {
		p.Failed(s.Err)
		return Effect{}, s.Err
	}
	if p.hasKeys && !s.IsCandidate() {
		if keep, err := s.Keeps(ctx, lineage.UnknownSource); keep {
			err = cmp.Or(err, release.LostError(len(s.Keys)))
			p.Withheld(err)
			return Effect{}, err
		}
	}
	c := p.contentOf(s)
	if p.applied != nil && maps.EqualFunc(p.applied, c.Keys, bytes.Equal) {
		return Effect{}, nil
	}
	defer time.AfterFunc(slowApply, func() { p.Slow(fmt.Errorf("the function Apply has run for %v, and changes wait for it", slowApply)) }).Stop()
	p.applied = maps.Clone(c.Keys) // Apply may keep the map
	if err := p.Apply(ctx, c); err != nil {
		p.applied = nil
		return Effect{}, err
	}
	p.hasKeys = len(p.applied) > 0
	return Effect{Installed: true}, nil
}

// checkHealth calls Health on a goroutine of its own, because it may ignore its context.
func (p *program) checkHealth(ctx context.Context) (err error) {
	select {
	case p.checking <- struct{}{}:
	case <-ctx.Done():
		return errors.New("an earlier health check is still running")
	}
	if p.HealthTimeout == 0 {
		defer time.AfterFunc(SlowHealth, func() {
			p.Slow(fmt.Errorf("the function Health has run for %v; HealthTimeout would limit it", SlowHealth))
		}).Stop()
	}
	result := make(chan error, 1)
	p.running.Go(func() {
		defer func() { <-p.checking }()
		result <- p.Health(ctx)
	})
	select {
	case err = <-result:
	case <-ctx.Done():
		select {
		case err = <-result:
		case <-time.After(healthExit):
			err = errors.New("it ignores the end of its context")
		}
	}
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("the health check was stopped (%w): %w", context.Cause(ctx), err)
		if ctx.Err() == context.DeadlineExceeded || errors.Is(err, ErrWithdrawn) {
			p.Slow(err)
		}
	}
	return err
}

func (p *program) done(s *Snapshot, err error) (again time.Duration, _ error) {
	if err != nil {
		return RetryInterval, nil
	}
	if !s.IsCandidate() && p.Accepted != nil {
		p.Accepted(p.contentOf(s))
	}
	return 0, nil
}
