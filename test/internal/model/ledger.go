package model

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// Each error of Ledger.Check wraps one of these.
var (
	ErrResponse = errors.New("wrong response")
	ErrCause    = errors.New("change without a cause")
	ErrEvents   = errors.New("wrong events")
	ErrAccess   = errors.New("wrong permission")
)

// Options configures a Ledger.
type Options struct {
	Prefixes  []string      // of the keys that the model holds
	Start     int64         // a revision at which none of those keys had been written
	Retention time.Duration // of automatic compaction
}

// A Ledger records the requests for some keys and the events of the store, and checks them. It is safe for concurrent use.
type Ledger struct {
	options Options // immutable

	mu       sync.Mutex
	store    store
	recorded int64 // the last revision whose events are known
	floor    int64 // the highest revision that any client has seen
	closed   bool
	err      error // the first violation

	superseded   bool
	compactedMin int64        // the last compaction that was acknowledged
	compactedMax int64        // the last one that was attempted
	recent       []*Operation // linearizable, with a revision; they bound automatic compaction

	unanswered  []*Operation // writes without a result, whether or not they have returned
	unchecked   []*Operation // with a result, which needs later revisions
	unexplained []*mystery
	claims      map[int64]*Operation // the acknowledged write of each revision
	leases      []*lease             // in the order of their grants
	watchers    []*Watcher           // with unchecked responses
	counts      map[string]int
}

// A mystery is a change that no acknowledged write has claimed.
type mystery struct {
	change
	seen     time.Time
	suspects []*Operation // the writes without a result that would have made it
	searched bool         // suspects is set
}

// NewLedger returns a ledger without keys.
func NewLedger(o Options) *Ledger {
	return &Ledger{
		options: o, recorded: o.Start, floor: o.Start, compactedMax: o.Start,
		claims: map[int64]*Operation{}, counts: map[string]int{},
	}
}

func (l *Ledger) failf(kind error, format string, args ...any) {
	l.err = cmp.Or(l.err, fmt.Errorf("%w: %s", kind, fmt.Sprintf(format, args...)))
}

func (l *Ledger) count(kind, protocol string, n int) { l.counts[kind+" "+protocol] += n }

// Counts returns the numbers of checked responses and events, by "KIND PROTOCOL".
func (l *Ledger) Counts() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.counts)
}

// Recorded returns the last revision that was passed to Record.
func (l *Ledger) Recorded() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.recorded
}

// own returns the events of the model's keys.
func (l *Ledger) own(events []*mvccpb.Event) []*mvccpb.Event {
	return slices.DeleteFunc(slices.Clone(events), func(e *mvccpb.Event) bool {
		return !slices.ContainsFunc(l.options.Prefixes, func(prefix string) bool { return bytes.HasPrefix(e.Kv.Key, []byte(prefix)) })
	})
}

// Record adds the events of whole revisions, from a watch of all keys of the store. No revision may be missing.
func (l *Ledger) Record(events []*mvccpb.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(events) > 0 && !l.closed {
		revision, n := events[0].Kv.ModRevision, 1
		for n < len(events) && events[n].Kv.ModRevision == revision {
			n++
		}
		if revision != l.recorded+1 {
			l.failf(ErrEvents, "the watch of all keys got revision %d after %d", revision, l.recorded)
			return
		}
		if own := l.own(events[:n]); len(own) > 0 {
			c := change{revision, own, l.store.at(revision).with(own...)}
			l.store, l.unexplained = append(l.store, c), append(l.unexplained, &mystery{change: c, seen: time.Now()})
		}
		l.recorded, l.floor, events = revision, max(l.floor, revision), events[n:]
	}
}

// Close ends the line of history. The ledger ignores later results, and cannot check those beyond its last revision.
func (l *Ledger) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
}

// SetSuperseded says whether clients may reach a cluster that a standby has replaced, and that still serves its last state.
func (l *Ledger) SetSuperseded(superseded bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.superseded = superseded
	l.compactedMin = 0 // the standby may lack the last compactions
}

// Compacting announces a compaction that is not an operation of the ledger.
func (l *Ledger) Compacting(revision int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.compactedMax = max(l.compactedMax, revision)
}

// MayHaveCompacted reports whether the events of a revision may be gone.
func (l *Ledger) MayHaveCompacted(revision int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return revision <= l.compactedBound()
}

// compactedBound returns a revision that no compaction has exceeded so far. Automatic compaction cannot pass the revision
// of a recent call. Half of the retention allows for the coarse times of revisions.
func (l *Ledger) compactedBound() int64 {
	for len(l.recent) > 0 && time.Since(l.recent[0].called) > l.options.Retention/2 {
		l.recent = l.recent[1:]
	}
	if len(l.recent) == 0 {
		return math.MaxInt64
	}
	return max(l.compactedMax, l.recent[0].result.Revision)
}

// Begin records the call of a request, which must not change afterwards. The caller must then call End.
func (l *Ledger) Begin(c Client, request proto.Message) *Operation {
	l.mu.Lock()
	defer l.mu.Unlock()
	o := &Operation{client: c, request: request, called: time.Now(), floor: l.floor, superseded: l.superseded, compactedMin: l.compactedMin}
	if o.lease = l.lease(leaseOf(request)); o.lease != nil {
		o.lease.begin(o)
	}
	if q, ok := request.(*pb.CompactionRequest); ok && c.Access.Root && q.Revision < farFuture {
		l.compactedMax = max(l.compactedMax, q.Revision)
	}
	if o.writesKeys() {
		l.unanswered = append(l.unanswered, o)
	}
	return o
}

// End records the return of a call. A nil result means that its outcome is unknown, so it may take effect at any later time.
func (l *Ledger) End(o *Operation, r *Result) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r == nil || l.closed {
		return
	}
	o.result, o.returned, o.superseded = r, time.Now(), o.superseded || l.superseded
	o.compactedMin, o.compactedMax = min(o.compactedMin, l.compactedMin), l.compactedBound()
	if !o.isLinearizable() {
		o.floor, o.compactedMin = l.options.Start-1, 0
	} else if r.Revision != 0 {
		if r.Revision < o.floor || r.Changed && r.Revision == o.floor {
			l.failf(ErrResponse, "%v,\n\talthough revision %d was visible before the call", o, o.floor)
		}
		for _, earlier := range l.unchecked {
			if earlier.ceiling == 0 && earlier.returned.Before(o.called) {
				earlier.ceiling = r.Revision
			}
		}
		l.recent = append(l.recent, o)
	}
	if q, ok := o.request.(*pb.CompactionRequest); ok && r.Response != nil && !o.superseded {
		l.compactedMin = max(l.compactedMin, q.Revision)
	}
	l.floor = max(l.floor, r.Revision)
	l.noteTimes(o)
	l.unchecked = append(l.unchecked, o)
}

// Check checks all that the recorded revisions allow, and returns the first violation so far. Calls may be in progress.
func (l *Ledger) Check() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unchecked = slices.DeleteFunc(l.unchecked, func(o *Operation) bool {
		last := cmp.Or(o.result.Revision, o.ceiling, math.MaxInt64)
		if last <= l.recorded {
			l.check(o, last)
		}
		return last <= l.recorded
	})
	l.explain()
	l.watchers = slices.DeleteFunc(l.watchers, (*Watcher).check)
	return l.err
}

// check checks an operation that has taken effect at a revision, or at the latest there if its result has none.
func (l *Ledger) check(o *Operation, last int64) {
	r, first := o.result, last
	var events []*mvccpb.Event
	switch {
	case r.Changed:
		if other := l.claims[last]; other != nil {
			l.failf(ErrResponse, "%v,\n\tbut that revision belongs to another write: %v", o, other)
		}
		l.claims[last], events = o, l.store.events(last)
		first, last = last-1, last-1
	case r.Revision == 0:
		first = min(o.floor, last)
	}
	withLease, without := false, false
	for revision := last; revision >= first; revision-- {
		for _, c := range o.possibilities(revision) {
			if outcome := l.store.execute(o.request, c); r.matches(outcome) && equalEvents(outcome.Events, events) {
				withLease, without = withLease || c.leaseTTL != 0, without || c.leaseTTL == 0
			}
		}
		// Only a write can fit with its lease at one revision, and without it at another.
		if (withLease || without) && (o.lease == nil || !o.writesKeys()) {
			break
		}
	}
	if !withLease && !without {
		l.reject(o, first, last, events)
	} else if o.lease != nil && withLease != without && !o.superseded {
		l.observe(o, withLease)
	}
	l.count(o.kind(), o.client.Protocol, 1)
}

// possibilities returns the extremes of what the operation may have found at a revision, the most permissive first.
func (o *Operation) possibilities(revision int64) (all []conditions) {
	ttls, compactions := []int64{0}, []int64{o.compactedMin}
	if o.lease != nil {
		ttls = []int64{o.lease.seconds, 0}
	}
	if o.result != nil && o.result.Refusal == fault.Compacted {
		compactions = append(compactions, o.compactedMax)
	}
	for _, ttl := range ttls {
		for _, compacted := range compactions {
			all = append(all, conditions{o.client.Access, revision, compacted, ttl})
		}
	}
	return all
}

// reject reports an operation that the model does not reproduce.
func (l *Ledger) reject(o *Operation, first, last int64, events []*mvccpb.Event) {
	r, want := o.result, l.store.execute(o.request, o.possibilities(last)[0])
	switch {
	case r.matches(want):
		l.failf(ErrEvents, "%v.\n\tIts events are %v,\n\tbut the model has %v", o, events, want.Events)
	case r.Refusal == fault.PermissionRefused || want.Refusal == fault.PermissionRefused:
		l.failf(ErrAccess, "%v,\n\tbut the model has %s", o, r.show(want))
	default:
		l.failf(ErrResponse, "%v,\n\tbut no revision from %d to %d yields that. At the last, the model has %s", o, first, last, r.show(want))
	}
}

func equalEvents(a, b []*mvccpb.Event) bool {
	return slices.EqualFunc(a, b, func(a, b *mvccpb.Event) bool { return proto.Equal(a, b) })
}

// explain finds a cause for each change that no acknowledged write has claimed. Several deletions may fit the same changes,
// so it needs a bipartite matching.
func (l *Ledger) explain() {
	hasResult := func(o *Operation) bool { return o.result != nil }
	l.unanswered = slices.DeleteFunc(l.unanswered, hasResult)
	assigned := map[*Operation]*mystery{}
	l.unexplained = slices.DeleteFunc(l.unexplained, func(m *mystery) (solved bool) {
		if l.claims[m.revision] != nil {
			return true
		}
		if !m.searched {
			m.searched = true
			m.suspects = slices.DeleteFunc(slices.Clone(l.unanswered), func(o *Operation) bool {
				return o.floor >= m.revision || !equalEvents(l.store.execute(o.request, conditions{
					access: o.client.Access, revision: m.revision - 1, leaseTTL: leaseSecondsMin,
				}).Events, m.events)
			})
		}
		m.suspects = slices.DeleteFunc(m.suspects, hasResult)
		ended := l.leaseEndedBy(m)
		switch {
		case ended != nil && len(m.suspects) == 0:
			l.observeEnd(ended, m)
			return true
		case ended == nil && !m.assign(assigned, map[*Operation]bool{}):
			l.failf(ErrCause, "no request has made revision %d, or one was executed twice or despite its refusal: %v", m.revision, m.events)
		}
		return false
	})
}

// assign gives the change one of its suspects, and moves other changes to other suspects if necessary.
func (m *mystery) assign(assigned map[*Operation]*mystery, tried map[*Operation]bool) bool {
	for _, o := range m.suspects {
		if tried[o] {
			continue
		}
		tried[o] = true
		if other := assigned[o]; other == nil || other.assign(assigned, tried) {
			assigned[o] = m
			return true
		}
	}
	return false
}
