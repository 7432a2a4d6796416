package httpapi

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/server/api/usage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// censusRest is how many times its duration a count stays current. Counts thus use at most 2 % of a processor.
const censusRest = 50

// A census counts what each prefix stores. That takes time for each stored version, so it runs only on request, and
// all requests share its result.
type census struct {
	// Immutable.
	view   func() *state.View
	count  func(context.Context, *state.View) (usage.Report, error)
	wanted chan struct{}

	mu struct {
		sync.Mutex
		last  *usage.Report // nil: no count has ended yet
		until time.Time     // when last is outdated
		ended wake.Notifier // notified after each count
	}
}

func newCensus(view func() *state.View, count func(context.Context, *state.View) (usage.Report, error)) *census {
	return &census{view: view, count: count, wanted: make(chan struct{}, 1)}
}

// result returns a current count, which the caller must not change. If ctx ends first, it returns the previous one,
// or nil.
func (c *census) result(ctx context.Context) *usage.Report {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.mu.until) {
		return c.mu.last
	}
	wake.Up(c.wanted)
	ended := c.mu.ended.Next()
	c.mu.Unlock()
	select {
	case <-ended:
	case <-ctx.Done():
	}
	c.mu.Lock()
	return c.mu.last
}

// run counts on request until ctx ends.
func (c *census) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.wanted:
		}
		began := time.Now()
		report, err := c.count(ctx, c.view())
		if err != nil {
			return
		}
		c.mu.Lock()
		c.mu.last, c.mu.until = &report, time.Now().Add(censusRest*time.Since(began))
		c.mu.ended.Broadcast()
		select {
		case <-c.wanted: // this count has served that request
		default:
		}
		c.mu.Unlock()
	}
}

// countPrefixes returns the keys, sizes and leases of the prefixes that View.UsagePrefix distinguishes. It
// fails only if ctx ends.
func countPrefixes(ctx context.Context, view *state.View) (usage.Report, error) {
	r := usage.NewReport()
	add := func(prefix string, u state.Usage) { r.Prefixes.Add(prefix, storedRow(u)) }
	all, err := view.TopLevelUsage(ctx.Err)
	for _, u := range all {
		add(u.Prefix, u.Usage)
	}
	if err == nil {
		all, err = view.SubjectUsage(ctx.Err)
		for _, u := range all {
			add(u.Prefix, u.Usage)
		}
	}
	for _, q := range view.Quotas() {
		if state.TopLevel(q.Prefix) != q.Prefix {
			add(q.Prefix, view.StoredUsage(q.Prefix))
		}
	}

	counted := map[string]state.LeaseID{} // the last lease of each prefix
	for l := range view.Leases() {
		for key := range view.LeaseKeys(l.ID) {
			for _, prefix := range []string{state.TopLevel(key), key[:len(view.UsagePrefix([]byte(key)))]} {
				if r.Prefixes[prefix] == nil {
					prefix = usage.Others
				}
				if counted[prefix] != l.ID {
					counted[prefix] = l.ID
					r.Prefixes.Add(prefix, usage.Set(usage.Leases, 1))
				}
			}
		}
	}
	return r, err
}

func storedRow(u state.Usage) usage.Row {
	return usage.Row{Values: usage.Values{
		usage.Keys: float64(u.Keys), usage.Bytes: float64(u.Bytes), usage.HistoryBytes: float64(u.HistoryBytes),
	}}
}

// Limits of countLarge. Each level costs at most one more pass over the store.
const (
	largeLevels = 4
	largeShare  = 5 // a large prefix has at least the reciprocal of this as its share of all bytes
)

// countLarge returns the keys and sizes of the large prefixes of several levels. It fails only if ctx ends.
func countLarge(ctx context.Context, view *state.View) (usage.Report, error) {
	r := usage.NewReport()
	level, err := view.TopLevelUsage(ctx.Err)
	var total int64
	for _, u := range level {
		total += u.Bytes
	}
	for depth := 1; len(level) > 0 && err == nil; depth++ {
		var next []state.PrefixUsage
		for _, u := range level {
			if u.Prefix == "" || u.Bytes < total/largeShare {
				continue
			}
			r.Prefixes.Add(u.Prefix, storedRow(u.Usage))
			if depth < largeLevels {
				below, failed := view.UsageBelow(u.Prefix, ctx.Err)
				next, err = append(next, below...), cmp.Or(err, failed)
			}
		}
		level = next
	}
	return r, err
}
