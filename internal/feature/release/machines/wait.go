package machines

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// Change is what Wait waits for.
type Change struct {
	Prefix   string
	Revision int64         // revision of the last write, or 0; used if the caller may not read a machine's keys
	Limit    time.Duration // timeout for the whole wait
	Excused  []string      // the sorted names of machines that are not awaited while they are silent or gone

	// Progress, if not nil, is called whenever one of the numbers changes.
	Progress func(done, total int)
}

// WaitError says why a change is not in effect on all machines.
type WaitError struct {
	Summary  string
	Machines []Machine // the machines that rejected the change or have not confirmed it

	outcomes map[Outcome][]Machine // all machines, grouped by outcome
}

// namedMax limits the machines whose reasons a WaitError shows.
const namedMax = 20

// listedMax is the largest number of machines with one outcome that a WaitError lists in full.
const listedMax = 200

func (e *WaitError) Error() string {
	lines := []string{e.Summary}
	for _, m := range e.Machines[:min(len(e.Machines), namedMax)] {
		reason := string(m.Status)
		if m.caughtUp {
			reason = m.Explain()
		}
		// Any client with write permission can store control characters.
		lines = append(lines, "  "+services.Line(fmt.Sprintf("%s, %s: %s", m.Machine, m.Target, reason)))
	}
	if more := len(e.Machines) - namedMax; more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more", more))
	}
	for _, o := range []Outcome{Applied, Rejected, Broken, Pending} {
		var names []string
		for _, m := range e.outcomes[o] {
			name := services.Line(m.Machine)
			if m.Release != 0 {
				name += fmt.Sprintf(" (release %d)", m.Release)
			}
			names = append(names, name)
		}
		if len(names) > listedMax {
			names = append(names[:namedMax], fmt.Sprintf("and %d more", len(names)-namedMax))
		}
		if len(names) > 0 {
			lines = append(lines, fmt.Sprintf("%d %s: %s", len(e.outcomes[o]), o, strings.Join(names, ", ")))
		}
	}
	return strings.Join(lines, "\n")
}

// failureGrace is how long Wait continues after the first failure. A script that undoes a failed change must not be
// held up by a machine that hangs.
const failureGrace = 3 * time.Second

// Evaluating all reports after each one takes quadratic time, so a large fleet is evaluated at intervals. The update
// that a view sends every second covers the last reports.
const largeFleet, evaluationPause = 50, 100 * time.Millisecond

// pausePerMachine extends that pause, so that evaluations take a constant share of a processor.
const pausePerMachine = 100 * time.Microsecond

var errSettled = errors.New("no further report is expected")

// Wait waits until all machines that follow keys with the prefix have applied their current state, and returns their
// reports, also with an error. That is a *WaitError if no machine reports, if the limit expires, or if a machine fails.
// After a failure it waits for up to failureGrace for the other machines, so that the error shows the outcome of each.
func (c Client) Wait(ctx context.Context, change Change) (all []Machine, err error) {
	limited, cancel := context.WithTimeout(ctx, change.Limit)
	defer cancel()
	w := waiter{
		Change: change, comparer: c.comparer(),
		catalog: catalog{}, revisions: map[scope]int64{}, known: map[string]Machine{},
	}
	err = w.follow(limited, c)
	for _, id := range slices.Sorted(maps.Keys(w.known)) {
		all = append(all, w.known[id])
	}
	settled, expired := err == errSettled, limited.Err() != nil && ctx.Err() == nil
	failure := &WaitError{outcomes: w.outcomes}
	switch {
	case !settled && !expired:
		return all, err
	case w.outcomes == nil:
		failure.Summary = fmt.Sprintf("the reports of the machines could not be read in %v", change.Limit)
	case len(w.known) == 0:
		failure.Summary = fmt.Sprintf("no machine reports on %q: run sync with --report", w.Prefix)
	case len(w.outcomes[Broken]) > 0:
		failure.Summary, failure.Machines = "the change failed on:", w.failed()
	case len(w.failed()) > 0:
		failure.Summary, failure.Machines = "the change was rejected by:", w.failed()
	case len(w.outcomes[Pending]) > 0:
		failure.Summary = fmt.Sprintf("the change was not confirmed in %v by:", change.Limit)
		failure.Machines = w.outcomes[Pending]
	default:
		return all, nil
	}
	return all, failure
}

type waiter struct {
	Change
	scopes []scope // immutable once the views have started

	mu        wake.LongMutex // protects all below while the views run
	comparer  *comparer
	catalog   catalog
	revisions map[scope]int64    // the revision of each view that has been loaded
	known     map[string]Machine // by identity, including those that were withdrawn during the wait
	outcomes  map[Outcome][]Machine
	failedAt  time.Time // when the first failure was seen
	evaluated time.Time // when the reports were last evaluated
	settled   bool
}

func (w *waiter) failed() []Machine { return slices.Concat(w.outcomes[Broken], w.outcomes[Rejected]) }

// follow runs a view of each readable scope, and returns the error of the first that ends.
func (w *waiter) follow(ctx context.Context, c Client) (err error) {
	var retry pause.Backoff
	for {
		w.scopes, err = c.scopes(ctx, w.Prefix)
		if err == nil {
			break
		}
		if isDenial(err) || ctx.Err() != nil {
			return err
		}
		retry.Wait(ctx) // like a view, it outlasts an outage
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for _, s := range w.scopes {
		o := view.Options{Key: s.key, End: s.end, Timeout: c.Timeout}
		o.Apply = func(u view.Update) error { return w.apply(ctx, s, u) }
		wg.Go(func() { cancel(view.Follow(ctx, c.Store.WithoutSlots(), o)) }) // it must not wait behind the machines
	}
	wg.Wait()
	return context.Cause(ctx)
}

func (w *waiter) apply(ctx context.Context, s scope, u view.Update) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.catalog.apply(s, u)
	w.revisions[s] = u.Revision
	if w.settled || len(w.revisions) < len(w.scopes) {
		return nil
	}
	if len(w.known) >= largeFleet && time.Since(w.evaluated) < max(evaluationPause, time.Duration(len(w.known))*pausePerMachine) {
		return nil
	}
	defer func() { w.evaluated = time.Now() }()
	all, err := w.comparer.machines(ctx, w.catalog, w.Prefix, slices.Max(slices.Collect(maps.Values(w.revisions))))
	if err != nil {
		return nil // the view sends an update every second, which retries
	}
	pendingBefore, totalBefore := len(w.outcomes[Pending]), len(w.known)
	w.classify(ctx, all)

	waiting, hasFailed := w.outcomes[Pending], len(w.failed()) > 0
	if hasFailed && w.failedAt.IsZero() {
		w.failedAt = time.Now()
	}
	isAwaited := func(m Machine) bool {
		mayStillReport := m.Status != Silent && time.Since(w.failedAt) < failureGrace
		return !hasFailed || mayStillReport
	}
	w.settled = !slices.ContainsFunc(waiting, isAwaited)
	if w.settled {
		return errSettled
	}
	changed := len(waiting) != pendingBefore || len(w.known) != totalBefore
	if changed && w.Progress != nil {
		w.Progress(len(w.known)-len(waiting), len(w.known))
	}
	return nil
}

// classify updates known and outcomes from the machines that are listed now.
func (w *waiter) classify(ctx context.Context, listed []Machine) {
	for id, m := range w.known {
		m.Status = Silent // unless it is still listed
		w.known[id] = m
	}
	for _, m := range listed {
		if t, _ := w.comparer.tipOf(ctx, m.Report); t.denied { // the tip is cached, so tipOf cannot fail
			m.caughtUp = m.Seen >= max(w.Revision, 1)
		}
		if m.Status == Drained {
			delete(w.known, m.identity())
		} else {
			w.known[m.identity()] = m
		}
	}
	maps.DeleteFunc(w.known, func(_ string, m Machine) bool {
		_, isExcused := slices.BinarySearch(w.Excused, m.Machine)
		return isExcused && m.Status == Silent
	})
	w.outcomes = map[Outcome][]Machine{}
	for _, id := range slices.Sorted(maps.Keys(w.known)) {
		m := w.known[id]
		w.outcomes[m.Outcome()] = append(w.outcomes[m.Outcome()], m)
	}
}
