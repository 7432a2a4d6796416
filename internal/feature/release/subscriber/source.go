package subscriber

import (
	"bytes"
	"context"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/simhook"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// stalePause is how long a target waits before it replaces a snapshot that it could not use.
const stalePause = 100 * time.Millisecond

// delayMax limits how much longer than Subscriber.Settle a target waits for keys that keep changing.
const delayMax = 5 * time.Second

// outageMin is how long a view must have been out of date for the wait of delayMax to start again. Shorter gaps do
// not restart it, or a watch that keeps breaking could delay a target forever.
const outageMin = 3 * time.Second

// If the store takes longer than stallMin to confirm that a view is current, it was probably electing a leader. The writers of the
// keys were then delayed too, so their silence does not show that they have finished, and the keys must settle once more.
const stallMin = 100 * time.Millisecond

// A source holds the keys of all targets, and decides when a target is due. It follows the store while callbacks run.
//
// Each prefix has its own view, and these advance independently. A target with several prefixes therefore waits until
// all its views have reached the last change of any of them, so that it never sees half of a transaction.
//
// After a large transaction, or after any if Subscriber.AlwaysSettle is set, a target waits for its keys to settle. A
// silent watch does not prove that they have: it may be broken or behind. So such a target also waits until the store
// has confirmed that its views were current when the target became due.
type source struct {
	// Immutable after newSource.
	options *Subscriber
	wake    chan struct{} // capacity 1: a target may have become due

	mu      sync.Mutex // protects all below
	views   []*prefixView
	readers map[*Target]*reader
	outage  bool // a view has failed, and Subscriber.Recovered is due
}

type prefixView struct {
	prefix    string
	keys      map[string][]byte
	revision  int64 // 0: not read yet
	lineageID lineage.ID
	failed    bool
	current   time.Time     // keys contains all changes made before this time
	probe     chan struct{} // capacity 1: requests a later time for current
}

// A reader records for one target what has changed since its last snapshot, and when the next one is due.
type reader struct {
	inputs     []input
	reset      bool
	replaced   bool
	unsettled  bool      // it waits for changed keys to settle
	stalled    bool      // see stallMin
	since, due time.Time // zero: nothing has changed
}

type input struct {
	prefix  string
	view    *prefixView
	changed int64 // the revision of the last change of the prefix
}

func newSource(f *Subscriber) *source {
	s := &source{options: f, wake: make(chan struct{}, 1), readers: map[*Target]*reader{}}
	var all []string
	for _, t := range f.Targets {
		all = append(all, t.Prefixes...)
	}
	for _, prefix := range release.Outermost(all) {
		s.views = append(s.views, &prefixView{prefix: prefix, probe: make(chan struct{}, 1)})
	}
	for _, t := range f.Targets {
		r := &reader{}
		r.touch(0)
		for _, prefix := range t.Prefixes {
			i := slices.IndexFunc(s.views, func(v *prefixView) bool { return strings.HasPrefix(prefix, v.prefix) })
			r.inputs = append(r.inputs, input{prefix: prefix, view: s.views[i]})
		}
		s.readers[t] = r
	}
	return s
}

func (r *reader) touch(delay time.Duration) {
	if r.due = time.Now().Add(delay); r.since.IsZero() {
		r.since = time.Now()
	}
}

// follow keeps one view current.
func (s *source) follow(ctx context.Context, store kvstore.Store, timeout time.Duration, v *prefixView) error {
	o := view.Options{Timeout: timeout, Apply: func(u view.Update) error { s.apply(v, u); return nil }}
	o.Key, o.End = view.Prefix(v.prefix)
	o.Probe, o.Current = v.probe, func(asOf time.Time) { s.confirm(v, asOf) }
	o.Failed = func(err error) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		v.failed, s.outage = true, true
		return s.options.Failed(err)
	}
	return view.Follow(ctx, store, o)
}

func (s *source) confirm(v *prefixView, asOf time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v.current = asOf
	for _, r := range s.readers {
		if r.unsettled && !r.stalled && time.Since(asOf) > stallMin {
			r.stalled = true
			r.touch(s.options.Settle)
		}
	}
	s.wakeIfPending()
}

// wakeIfPending wakes the subscriber if any target has something to take. s.mu is held.
func (s *source) wakeIfPending() {
	for _, r := range s.readers {
		if !r.since.IsZero() {
			wake.Up(s.wake)
		}
	}
}

func (s *source) apply(v *prefixView, u view.Update) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.wakeIfPending()
	startup, recovered := v.revision == 0 && !v.failed, v.failed
	v.revision, v.failed = u.Revision, false
	if s.outage && !slices.ContainsFunc(s.views, func(v *prefixView) bool { return v.failed }) {
		s.outage = false
		if s.options.Recovered != nil {
			s.options.Recovered(u.Revision)
		}
	}
	var old map[string][]byte // after a reset, the previous keys that its events have not listed yet
	if u.Reset {
		old, v.keys, v.lineageID = v.keys, map[string][]byte{}, u.Lineage
	}
	var changed []*mvccpb.KeyValue
	for _, e := range u.Events {
		key := string(e.Kv.Key)
		if s.options.Machine != "" && machines.IsReport(key) {
			continue
		}
		if value, had := old[key]; !startup && (!had || !bytes.Equal(value, e.Kv.Value)) {
			changed = append(changed, e.Kv)
		}
		delete(old, key)
		if e.Type == mvccpb.DELETE {
			delete(v.keys, key)
		} else {
			v.keys[key] = e.Kv.Value
		}
	}
	for key := range old {
		changed = append(changed, &mvccpb.KeyValue{Key: []byte(key)})
	}
	settle := s.options.AlwaysSettle || mayBeSplit(changed)
	for _, r := range s.readers {
		for i := range r.inputs {
			in := &r.inputs[i]
			if in.view != v {
				continue
			}
			if u.Reset {
				in.changed, r.replaced = u.Revision, r.replaced || u.Replaced
			}
			if u.Reset || recovered {
				r.reset = true
				if r.since.IsZero() {
					r.touch(0)
				} else if time.Since(v.current) > outageMin {
					r.since = time.Now()
				}
			}
			if !slices.ContainsFunc(changed, in.includes) {
				continue
			}
			in.changed = u.Revision
			if settle {
				r.unsettled = true
				r.touch(s.options.Settle)
			} else if r.since.IsZero() {
				r.touch(s.options.Gather)
			}
		}
	}
}

func (in *input) includes(kv *mvccpb.KeyValue) bool {
	return bytes.HasPrefix(kv.Key, []byte(in.prefix))
}

// touch makes a target due soon, for a reason other than its keys.
func (s *source) touch(t *Target, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.readers[t]; r.since.IsZero() {
		r.touch(delay)
		wake.Up(s.wake)
	}
}

// putBack undoes take, and asks the views to catch up. It returns when the target is due again.
func (s *source) putBack(t *Target, keys *Snapshot) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.readers[t]
	r.reset, r.replaced = r.reset || keys.Reset, r.replaced || keys.replaced
	if r.since.IsZero() {
		r.touch(stalePause + t.participant.folder.Store.Budget.Spend(RetryInterval))
	}
	for _, in := range r.inputs {
		wake.Up(in.view.probe)
	}
	return r.due
}

// take returns the keys of a target if it is due. Otherwise it returns when the target will be due, or the zero time.
func (s *source) take(t *Target) (*Snapshot, time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.readers[t]
	if r.since.IsZero() || slices.ContainsFunc(r.inputs, func(in input) bool { return in.view.revision == 0 }) {
		return nil, time.Time{}
	}
	var changed int64
	for _, in := range r.inputs {
		changed = max(changed, in.changed)
	}
	revision := changed
	for _, in := range r.inputs {
		revision = min(revision, in.view.revision)
	}
	due := r.since.Add(s.options.Settle + delayMax)
	if revision == changed && r.due.Before(due) {
		due = r.due
	}
	if time.Now().Before(due) {
		return nil, due
	}
	confirmed := true
	for _, in := range r.inputs {
		if r.unsettled && in.view.current.Before(due) {
			confirmed = false
			wake.Up(in.view.probe)
		}
	}
	if !confirmed {
		return nil, time.Time{}
	}

	taken := &Snapshot{
		Keys: map[string][]byte{}, Revision: revision, Reset: r.reset,
		target: t, replaced: r.replaced, changed: changed, asOf: math.MaxInt64,
	}
	for _, in := range r.inputs {
		taken.Lineage, taken.asOf = in.view.lineageID, min(taken.asOf, in.view.revision)
		for key, value := range in.view.keys {
			if !strings.HasPrefix(key, in.prefix) {
				continue
			}
			taken.count++
			if t.selects(key) {
				taken.Keys[key] = value
			}
		}
	}
	*r = reader{inputs: r.inputs}
	if revision < changed {
		r.touch(0) // again when the views agree
	}
	return taken, time.Time{}
}

// A transaction with this many keys or bytes may be one of several into which a client has split a large change.
const largeKeys, largeBytes = 100, 256 << 10

// mayBeSplit reports whether changed keys include a transaction so large that further steps may follow it.
func mayBeSplit(changed []*mvccpb.KeyValue) bool {
	keys, size := map[int64]int{}, map[int64]int{} // by revision
	for _, kv := range changed {
		keys[kv.ModRevision]++
		size[kv.ModRevision] += len(kv.Value)
		if keys[kv.ModRevision] >= simhook.Apply(simhook.SettleChange, largeKeys) || size[kv.ModRevision] >= largeBytes {
			simhook.SettleChange.Reach()
			return true
		}
	}
	return false
}
