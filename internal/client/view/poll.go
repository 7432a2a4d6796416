package view

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/client/coord"
)

// Poll is one long poll for a range of keys.
type Poll struct {
	Key, End string
	Since    int64         // the revision of the client's copy; 0: it has none
	Wait     time.Duration // for a change
}

// Polls serves long polls. T is the result that it builds from the keys of a range.
//
// A watch and a copy of the keys for each poll would let idle clients use up the connection to the store, which lock
// renewals and heartbeats need too. So the polls of a range share one watch and one result, whatever their users are,
// and only a few requests run at a time. Each poll still makes a small request with its own identity before it waits,
// and another after the result was read. These check its permission, and whether the keys have changed.
type Polls[T any] struct {
	// Immutable.
	build         func(key string, kvs []*mvccpb.KeyValue) T
	bytesMax      int64
	watchesMax    int
	checks, loads turns

	mu       sync.Mutex
	subjects map[[2]string]*subject[T] // by key and end
	watches  int
}

const (
	pollTimeout = 10 * time.Second // of each request
	turnTimeout = 30 * time.Second // of the wait for a turn

	checksMax, loadsMax = 64, 4 // that run at a time

	// resultLife is how long a result is shared. It is shorter than a restore, after which revisions prove nothing.
	resultLife = 2 * time.Second

	// A host has one watch for each memoryPerWatch of its memory, within these bounds.
	memoryPerWatch         = 1 << 20
	watchesMin, watchesMax = 64, 16_384
)

// NewPolls returns the Polls of a host. bytesMax limits the keys and values of a range, unless it is 0. The results of
// build are shared, and must not be changed.
func NewPolls[T any](host coord.Host, bytesMax int64, build func(key string, kvs []*mvccpb.KeyValue) T) *Polls[T] {
	return &Polls[T]{
		build: build, bytesMax: bytesMax, watchesMax: int(min(max(host.MemoryBytes/memoryPerWatch, watchesMin), watchesMax)),
		checks: make(turns, checksMax), loads: make(turns, loadsMax), subjects: map[[2]string]*subject[T]{},
	}
}

// subject is a range that has polls.
type subject[T any] struct {
	key, end string
	loading  turns // capacity 1

	// Under Polls.mu.
	polls  int
	watch  *sharedWatch // nil: none is running
	result *result[T]   // nil: none is recent
	loads  int          // that have begun
}

// result is built from the keys of a subject at one revision.
type result[T any] struct {
	value           T
	revision, count int64
	load            int // its number
}

// sharedWatch waits for the first event of a subject.
type sharedWatch struct {
	after   int64 // the revision before its start
	cancel  context.CancelFunc
	ended   chan struct{}
	event   int64 // the revision of the last event that it has received, or 0; set before ended is closed
	waiting int   // under Polls.mu
}

// Do returns the result for the keys of the range and their revision, as soon as they may differ from those at p.Since,
// or else after p.Wait. If the history does not contain p.Since, because of a compaction or a restore, it returns at once.
func (ps *Polls[T]) Do(ctx context.Context, store coord.Store, p Poll) (value T, revision int64, err error) {
	s := ps.enter(p)
	defer ps.leave(s)
	if p.Since != 0 && p.Wait != 0 {
		if err := ps.await(ctx, store, s, p); err != nil {
			return value, 0, err
		}
	}
	return ps.current(ctx, store, s)
}

func (ps *Polls[T]) enter(p Poll) *subject[T] {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	s := ps.subjects[[2]string{p.Key, p.End}]
	if s == nil {
		s = &subject[T]{key: p.Key, end: p.End, loading: make(turns, 1)}
		ps.subjects[[2]string{p.Key, p.End}] = s
	}
	s.polls++
	return s
}

func (ps *Polls[T]) leave(s *subject[T]) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if s.polls--; s.polls == 0 {
		s.result = nil
		delete(ps.subjects, [2]string{s.key, s.end})
	}
}

// await returns when the keys may differ from those at p.Since, after p.Wait, or when the watch fails. The read that
// follows reports failures.
func (ps *Polls[T]) await(ctx context.Context, store coord.Store, s *subject[T], p Poll) error {
	waiting, cancel := context.WithTimeout(ctx, p.Wait)
	defer cancel()
	var ahead *sharedWatch // it began after the last check
	for {
		revision, changed, err := ps.changed(ctx, store, s, p.Since)
		if changed || err != nil {
			return err
		}
		w, err := ps.join(store, s, revision)
		if err != nil {
			return err
		}
		if w.after > revision { // it would miss the events in between
			if w == ahead {
				w.cancel() // the store was restored to an earlier revision
				<-w.ended
			}
			ahead = w
			ps.part(s, w)
			continue
		}
		seen := false
		select {
		case <-w.ended:
			seen = w.event != 0 && w.event <= revision
		case <-waiting.Done():
		}
		if ps.part(s, w); !seen {
			return nil
		}
	}
}

// changed reports whether the keys differ from those at since, and returns the present revision. If no key is newer,
// only a deletion can make them differ, and that changes their number.
func (ps *Polls[T]) changed(ctx context.Context, store coord.Store, s *subject[T], since int64) (int64, bool, error) {
	now, err := ps.check(ctx, store, s.newerThan(since))
	if err != nil || len(now.Kvs) > 0 {
		return 0, true, err
	}
	then, err := ps.check(ctx, store,
		&pb.RangeRequest{Key: []byte(s.key), RangeEnd: []byte(s.end), Revision: since, CountOnly: true})
	if coord.Is(err, rpctypes.ErrCompacted) || coord.Is(err, rpctypes.ErrFutureRev) {
		return 0, true, nil
	}
	return now.Header.GetRevision(), then.GetCount() != now.Count, err
}

// newerThan requests one key that has changed after a revision, and the number of all keys.
func (s *subject[T]) newerThan(revision int64) *pb.RangeRequest {
	return &pb.RangeRequest{
		Key: []byte(s.key), RangeEnd: []byte(s.end), Limit: 1, KeysOnly: true,
		MinModRevision: min(revision, math.MaxInt64-1) + 1,
	}
}

func (ps *Polls[T]) check(ctx context.Context, store coord.Store, q *pb.RangeRequest) (*pb.RangeResponse, error) {
	if err := ps.checks.take(ctx); err != nil {
		return nil, err
	}
	defer ps.checks.release()
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	return store.KV.Range(ctx, q)
}

// join returns the watch of a subject. If there is none, it starts one after a revision, with the identity of store.
// The caller must call part.
func (ps *Polls[T]) join(store coord.Store, s *subject[T], revision int64) (*sharedWatch, error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if s.watch == nil {
		if ps.watches >= ps.watchesMax {
			return nil, coord.Errorf(http.StatusTooManyRequests,
				"the limit polled-ranges is reached: long polls are waiting for %d different folders or services; "+
					"poll a common prefix, use a watch, or give this server more memory", ps.watchesMax)
		}
		ctx, cancel := context.WithCancel(context.Background())
		w := &sharedWatch{after: revision, cancel: cancel, ended: make(chan struct{})}
		s.watch = w
		ps.watches++
		go func() {
			w.event = firstEvent(ctx, store, s.key, s.end, revision+1)
			ps.mu.Lock()
			defer ps.mu.Unlock()
			ps.stop(s, w)
			close(w.ended)
		}()
	}
	s.watch.waiting++
	return s.watch, nil
}

// part undoes join. The last poll ends the watch, and waits for its goroutine.
func (ps *Polls[T]) part(s *subject[T], w *sharedWatch) {
	ps.mu.Lock()
	w.waiting--
	last := w.waiting == 0
	if last {
		ps.stop(s, w)
	}
	ps.mu.Unlock()
	if last {
		<-w.ended
	}
}

// stop cancels a watch, and keeps further polls from joining it. ps.mu is held.
func (ps *Polls[T]) stop(s *subject[T], w *sharedWatch) {
	if w.cancel(); s.watch == w {
		s.watch = nil
		ps.watches--
	}
}

// firstEvent returns the revision of the last event in the first response with any, or 0 if the watch fails.
func firstEvent(ctx context.Context, store coord.Store, key, end string, from int64) int64 {
	stream, err := store.Watch.Watch(requireLeader(ctx))
	create := createRequest(key, end, from)
	create.GetCreateRequest().Fragment = true // the first event is enough
	if err != nil || stream.Send(create) != nil {
		return 0
	}
	for {
		r, err := stream.Recv()
		if err != nil || r.Canceled {
			return 0
		}
		if n := len(r.Events); n > 0 {
			return r.Events[n-1].Kv.GetModRevision()
		}
	}
}

// current returns a result that contains all changes made before the call, and a revision at which it was true.
func (ps *Polls[T]) current(ctx context.Context, store coord.Store, s *subject[T]) (value T, revision int64, err error) {
	ps.mu.Lock()
	earlier := s.loads
	ps.mu.Unlock()
	for {
		r, own, err := ps.load(ctx, store, s)
		if err != nil {
			return value, 0, err
		}
		if own {
			return r.value, r.revision, nil
		}
		now, err := ps.check(ctx, store, s.newerThan(r.revision))
		switch {
		case err != nil:
			return value, 0, err
		case len(now.Kvs) == 0 && now.Count == r.count && now.Header.GetRevision() >= r.revision:
			return r.value, now.Header.GetRevision(), nil
		case r.load > earlier:
			return r.value, r.revision, nil
		}
		ps.discard(s, r.load)
	}
}

// load returns the recent result of a subject. If there is none, it reads the keys, and own is true.
func (ps *Polls[T]) load(ctx context.Context, store coord.Store, s *subject[T]) (r *result[T], own bool, err error) {
	if err := s.loading.take(ctx); err != nil {
		return nil, false, err
	}
	defer s.loading.release()
	ps.mu.Lock()
	if r = s.result; r == nil {
		s.loads++
	}
	number := s.loads
	ps.mu.Unlock()
	if r != nil {
		return r, false, nil
	}

	if err := ps.loads.take(ctx); err != nil {
		return nil, false, err
	}
	defer ps.loads.release()
	kvs, header, err := read(ctx, store, s.key, s.end, pollTimeout, ps.bytesMax)
	if err != nil {
		return nil, false, err
	}
	r = &result[T]{value: ps.build(s.key, kvs), revision: header.Revision, count: int64(len(kvs)), load: number}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	s.result = r
	time.AfterFunc(resultLife, func() { ps.discard(s, number) })
	return r, true, nil
}

// discard ends the sharing of the result of a load.
func (ps *Polls[T]) discard(s *subject[T], load int) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if s.result != nil && s.result.load == load {
		s.result = nil
	}
}

// turns limits how many polls do something at a time.
type turns chan struct{}

func (t turns) take(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	select {
	case t <- struct{}{}:
		return nil
	case <-limited.Done():
		return cmp.Or(ctx.Err(), error(coord.Errorf(http.StatusServiceUnavailable,
			"the store has not served earlier polls within %v: retry, or use another member", turnTimeout)))
	}
}

func (t turns) release() { <-t }
