package syncdir

import (
	"bytes"
	"context"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/base/wake"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/format/folder"
	"github.com/kvorum/kvorum/internal/recipe/machines"
	"github.com/kvorum/kvorum/internal/recipe/plan"
	"github.com/kvorum/kvorum/internal/recipe/release"
	"github.com/kvorum/kvorum/internal/rules/lineage"
)

// gatherTime is how long a job waits for further changes if it does not wait for the keys to settle.
const gatherTime = 100 * time.Millisecond

// delayMax limits how much longer than --settle a job waits for keys that keep changing.
const delayMax = 5 * time.Second

// outageMin is how long a view must have been out of date for the wait of delayMax to start again. Shorter gaps do
// not restart it, or a watch that keeps breaking could delay a job forever.
const outageMin = 3 * time.Second

// stallMin is the duration of a confirmation that suggests an election. Writers were then held up too, so the keys
// must settle once more.
const stallMin = 100 * time.Millisecond

// A source holds the keys of all jobs, and decides when a job is due. It follows the store while commands run.
//
// Each prefix has its own view, and these advance independently. A job with several prefixes therefore waits until
// all its views have reached the last change of any of them, so that it never sees half of a transaction.
//
// After a large transaction, or after any if options.alwaysSettle is set, a job waits for its keys to settle. A
// silent watch does not prove that they have: it may be broken or behind. So such a job also waits until the store
// has confirmed that its views were current when the job became due.
type source struct {
	// Immutable after newSource.
	options *options
	logf    logFunc
	wake    chan struct{} // capacity 1: a job may have become due

	mu      sync.Mutex // protects all below
	views   []*prefixView
	readers map[*job]*reader
	outage  string // the last failure that was logged
}

type prefixView struct {
	prefix   string
	keys     map[string][]byte
	revision int64 // 0: not read yet
	cluster  uint64
	history  lineage.ID
	failed   bool
	current  time.Time     // keys contains all changes made before this time
	probe    chan struct{} // capacity 1: requests a later time for current
}

// A reader is what one job has not yet taken from the source.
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

// A snapshot is the keys of a job.
type snapshot struct {
	folder.Folder
	count    int64 // number of keys with the job's prefixes, including unselected ones
	reset    bool  // the keys were read again since the last snapshot
	replaced bool  // they were read from another cluster, or from a restored one
	history  lineage.ID

	changed, asOf int64 // the revision of the last change, and one at which all keys were still current

	// Set by job.selectRelease.
	selection release.Selection
	err       error
}

// outermost returns the prefixes that do not begin with another one.
func outermost(prefixes []string) (outer []string) {
	for _, prefix := range slices.Sorted(slices.Values(prefixes)) {
		if len(outer) == 0 || !strings.HasPrefix(prefix, outer[len(outer)-1]) {
			outer = append(outer, prefix)
		}
	}
	return outer
}

func newSource(jobs []*job, o *options, logf logFunc) *source {
	s := &source{options: o, logf: logf, wake: make(chan struct{}, 1), readers: map[*job]*reader{}}
	var all []string
	for _, j := range jobs {
		all = append(all, j.prefixes...)
	}
	for _, prefix := range outermost(all) {
		s.views = append(s.views, &prefixView{prefix: prefix, probe: make(chan struct{}, 1)})
	}
	for _, j := range jobs {
		r := &reader{}
		r.touch(0)
		for _, prefix := range j.prefixes {
			i := slices.IndexFunc(s.views, func(v *prefixView) bool { return strings.HasPrefix(prefix, v.prefix) })
			r.inputs = append(r.inputs, input{prefix: prefix, view: s.views[i]})
		}
		s.readers[j] = r
	}
	return s
}

func (r *reader) touch(delay time.Duration) {
	if r.due = time.Now().Add(delay); r.since.IsZero() {
		r.since = time.Now()
	}
}

// follow keeps one view current. It survives failures of the cluster, and returns errors that would recur.
func (s *source) follow(ctx context.Context, session *cli.Session, v *prefixView) error {
	o := view.Options{Timeout: session.Timeout, Apply: func(u view.Update) error { s.apply(v, u); return nil }}
	o.Key, o.End = view.Prefix(v.prefix)
	o.Probe, o.Current = v.probe, func(asOf time.Time) { s.confirm(v, asOf) }
	o.Failed = func(err error) error {
		if s.options.once || coord.Is(err, rpctypes.ErrPermissionDenied) {
			return err
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		v.failed = true
		if text := status.Convert(err).Message(); s.outage == "" || (text != s.outage && coord.Denied(err)) {
			s.outage = text
			s.logf("%s. The files stay unchanged until a member responds.", text)
		}
		return nil
	}
	return view.Follow(ctx, session.Store, o)
}

func (s *source) confirm(v *prefixView, asOf time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v.current = asOf
	for _, r := range s.readers {
		if r.unsettled && !r.stalled && time.Since(asOf) > stallMin {
			r.stalled = true
			r.touch(s.options.settle)
		}
	}
	wake.Up(s.wake)
}

func (s *source) apply(v *prefixView, u view.Update) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer wake.Up(s.wake)
	startup := v.revision == 0 && !v.failed
	otherStore := u.Revision < v.revision || u.Header.GetClusterId() != v.cluster || u.History.Differs(v.history)
	replaced := u.Reset && v.revision != 0 && otherStore
	v.revision, v.failed = u.Revision, false
	if s.outage != "" && !slices.ContainsFunc(s.views, func(v *prefixView) bool { return v.failed }) {
		s.outage = ""
		s.logf("A member responds again, at revision %d.", u.Revision)
	}
	var old map[string][]byte // after a reset, the previous keys that its events have not listed yet
	if u.Reset {
		old, v.keys = v.keys, map[string][]byte{}
		v.cluster, v.history = u.Header.GetClusterId(), u.History
	}
	var changed []*mvccpb.KeyValue
	for _, e := range u.Events {
		key := string(e.Kv.Key)
		if s.options.report && machines.IsReport(key) {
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
	settle := s.options.alwaysSettle || plan.MayBeSplit(changed)
	for _, r := range s.readers {
		for i := range r.inputs {
			in := &r.inputs[i]
			if in.view != v {
				continue
			}
			if u.Reset {
				in.changed, r.reset, r.replaced = u.Revision, true, r.replaced || replaced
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
				r.touch(s.options.settle)
			} else if r.since.IsZero() {
				r.touch(gatherTime)
			}
		}
	}
}

func (in *input) includes(kv *mvccpb.KeyValue) bool {
	return bytes.HasPrefix(kv.Key, []byte(in.prefix))
}

// touch makes a job due soon, for a reason other than its keys.
func (s *source) touch(j *job, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.readers[j]; r.since.IsZero() {
		r.touch(delay)
		wake.Up(s.wake)
	}
}

// putBack undoes take, and asks the views to catch up. It returns when the job is due again.
func (s *source) putBack(j *job, keys *snapshot) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.readers[j]
	r.reset, r.replaced = r.reset || keys.reset, r.replaced || keys.replaced
	if r.since.IsZero() {
		r.touch(gatherTime)
	}
	for _, in := range r.inputs {
		wake.Up(in.view.probe)
	}
	return r.due
}

// take returns the keys of a job if it is due. Otherwise it returns when the job will be due, or the zero time.
func (s *source) take(j *job) (*snapshot, time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.readers[j]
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
	due := r.since.Add(s.options.settle + delayMax)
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

	taken := &snapshot{reset: r.reset, replaced: r.replaced, changed: changed, asOf: math.MaxInt64}
	taken.Folder = folder.Folder{Revision: revision, Prefix: j.root, Keys: map[string]folder.Entry{}}
	for _, in := range r.inputs {
		taken.history, taken.asOf = in.view.history, min(taken.asOf, in.view.revision)
		for key, value := range in.view.keys {
			if !strings.HasPrefix(key, in.prefix) {
				continue
			}
			taken.count++
			if j.selects(key) {
				taken.Keys[key[len(j.root):]] = folder.Entry{Value: value}
			}
		}
	}
	*r = reader{inputs: r.inputs}
	if revision < changed {
		r.touch(0) // again when the views agree
	}
	return taken, time.Time{}
}
