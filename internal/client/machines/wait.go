package machines

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/services"
	"github.com/kvorum/kvorum/internal/client/view"
)

// Change is what Wait waits for.
type Change struct {
	Prefix   string
	Revision int64         // of the last write, or 0; used for machines whose keys the caller may not all read
	Limit    time.Duration // of the whole wait
	Timeout  time.Duration // of each request

	// Progress, if not nil, is called whenever one of the numbers changes.
	Progress func(applied, total int)
}

// WaitError says why a change is not in effect on all machines.
type WaitError struct {
	Summary  string
	Machines []Machine // that have rejected the change, or have not confirmed it
}

// namedMax limits the machines that a WaitError names.
const namedMax = 20

func (e *WaitError) Error() string {
	lines := []string{e.Summary}
	for _, m := range e.Machines[:min(len(e.Machines), namedMax)] {
		reason := string(m.Status)
		if m.caughtUp {
			reason = m.Error
		}
		// Any client with write permission can store control characters.
		lines = append(lines, "  "+services.Line(fmt.Sprintf("%s, %s: %s", m.Machine, m.Target, reason)))
	}
	if more := len(e.Machines) - namedMax; more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more", more))
	}
	return strings.Join(lines, "\n")
}

var errApplied = errors.New("all machines have applied the change")

// Wait waits until all machines that follow keys with the prefix have applied their current state, and returns the
// number of reports. It returns a *WaitError as soon as a machine rejects that state, if no machine reports, and
// when the limit expires.
func Wait(ctx context.Context, store coord.Store, change Change) (total int, err error) {
	limited, cancel := context.WithTimeout(ctx, change.Limit)
	defer cancel()
	w := waiter{
		Change:   change,
		comparer: comparer{store: store, timeout: change.Timeout, tips: map[string]tip{}},
		known:    map[string]Machine{},
	}
	o := view.Options{Timeout: change.Timeout, Apply: func(u view.Update) error { return w.apply(limited, u) }}
	o.Key, o.End = services.Range(Service)
	err = view.Follow(limited, store, o)
	switch {
	case err == errApplied:
		return w.total, nil
	case ctx.Err() != nil, limited.Err() == nil, errors.As(err, new(*WaitError)):
		return w.total, err
	case len(w.pending) == 0:
		return 0, &WaitError{Summary: fmt.Sprintf("the reports of the machines could not be read in %v", change.Limit)}
	}
	return w.total, &WaitError{fmt.Sprintf("the change was not confirmed in %v by:", change.Limit), w.pending}
}

type waiter struct {
	Change
	comparer comparer
	catalog  services.Catalog

	known   map[string]Machine // by ID, including those that were withdrawn during the wait
	pending []Machine
	total   int
}

func (w *waiter) apply(ctx context.Context, u view.Update) error {
	w.catalog.Apply(u)
	all, err := w.comparer.machines(ctx, &w.catalog, w.Prefix, u.Revision)
	if err != nil {
		return nil // the view sends an update every second, which retries
	}
	for id, m := range w.known {
		m.Status = Silent // unless it is still listed
		w.known[id] = m
	}
	for _, m := range all {
		if t, _ := w.comparer.tipOfAll(ctx, m.Prefixes); t.denied { // it is cached
			m.caughtUp = m.Seen >= max(w.Revision, 1)
		}
		if w.known[m.ID] = m; m.Status == Drained {
			delete(w.known, m.ID)
		}
	}
	var pending, rejected []Machine
	for _, id := range slices.Sorted(maps.Keys(w.known)) {
		if m := w.known[id]; !m.caughtUp {
			pending = append(pending, m)
		} else if m.Error != "" {
			rejected = append(rejected, m)
		}
	}
	changed := len(pending) != len(w.pending) || len(w.known) != w.total
	w.pending, w.total = pending, len(w.known)
	switch {
	case w.total == 0:
		return &WaitError{Summary: fmt.Sprintf("no machine reports on %q: run sync with --report", w.Prefix)}
	case len(rejected) > 0:
		return &WaitError{"the change was rejected by:", rejected}
	case len(pending) == 0:
		return errApplied
	case changed && w.Progress != nil:
		w.Progress(w.total-len(pending), w.total)
	}
	return nil
}
