// Package longpoll serves the long polls of members and proxies for a range of keys. The polls of one range share a watch and a result.
package longpoll

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// Poll is one long poll for a range of keys.
type Poll struct {
	Key, End string
	Since    int64         // the revision of the client's copy; 0: it has none
	Wait     time.Duration // how long to wait for a change
}

// Polls serves long polls. T is the result that it builds from the keys of a range.
//
// A watch and a copy of the keys for each poll would let idle clients use up the connection to the store, which lock
// renewals and heartbeats need too. So the polls of a range share one watch and one result, whatever their users are,
// and only a few requests run at a time. Each poll still makes a small request with its own identity before it waits,
// and another after the result was read. These check its permission, and whether the keys have changed.
type Polls[T any] struct {
	// Immutable.
	build    func(key string, kvs []*mvccpb.KeyValue) T
	bytesMax int64
	waits    *route.WaitKind // admits the watches
	checks   semaphore
	results  *Results[result[T]]

	loads atomic.Int64 // the number of reads of whole ranges that have begun

	mu      sync.Mutex
	watches map[subject]*sharedWatch
}

const (
	pollTimeout = 10 * time.Second // limits each request to the store
	checksMax   = 64               // maximum number of concurrent checks

	// A host has one watch for each memoryPerWatch of its memory, within these bounds.
	memoryPerWatch         = 1 << 20
	watchesMin, watchesMax = 64, 16_384
)

// NewPolls returns the Polls of a host. bytesMax limits the keys and values of a range, unless it is 0. The results of
// build are shared, and must not be changed.
func NewPolls[T any](host route.Host, bytesMax int64, build func(key string, kvs []*mvccpb.KeyValue) T) *Polls[T] {
	limit := int(min(max(host.MemoryBytes/memoryPerWatch, watchesMin), watchesMax))
	exceeded := kvstore.Exceeded("polled-ranges", "long polls are waiting for %d different folders or services; "+
		"poll a common prefix, use a watch, or give this server more memory", limit)
	return &Polls[T]{
		build: build, bytesMax: bytesMax, waits: host.WaitKind(limit, exceeded),
		checks: make(semaphore, checksMax), results: NewResults[result[T]](), watches: map[subject]*sharedWatch{},
	}
}

// subject is the range of a poll.
type subject struct{ key, end string }

// result is built from the keys of a subject at one revision.
type result[T any] struct {
	value           T
	revision, count int64
	load            int64 // the value of Polls.loads when the read began
}

// sharedWatch waits for the first event of a subject.
type sharedWatch struct {
	after   int64  // the revision before its start
	user    string // the kvstore.Store.User whose identity it has
	cancel  context.CancelFunc
	ended   chan struct{}
	event   int64 // the revision of the last event that it has received, or 0; set before ended is closed
	refusal error // the user is at its quota of watchers; set before ended is closed
	waiting int   // number of polls that use the watch; protected by Polls.mu
}

// Do returns the result for the keys of the range and their revision, as soon as they may differ from those at p.Since,
// or else after p.Wait. If the history does not contain p.Since, because of a compaction or a restore, it returns at once.
func (ps *Polls[T]) Do(ctx context.Context, store kvstore.Store, p Poll) (value T, revision int64, err error) {
	if p.Since != 0 && p.Wait != 0 {
		if err := ps.Await(ctx, store, p); err != nil {
			return value, 0, err
		}
	}
	return ps.current(ctx, store, subject{p.Key, p.End})
}

// Await returns when the keys may differ from those at p.Since, after p.Wait, or when the watch fails. The read that
// follows reports failures, except for a limit that prevents waiting.
func (ps *Polls[T]) Await(ctx context.Context, store kvstore.Store, p Poll) error {
	s := subject{p.Key, p.End}
	waiting, cancel := context.WithTimeout(ctx, p.Wait)
	defer cancel()
	var ahead *sharedWatch // a watch that began after the last check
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
		again := false
		select {
		case <-w.ended:
			if w.user == store.User {
				err = w.refusal
			}
			// The quota of another user does not concern this poll, which then starts a watch of its own.
			again = (w.event != 0 && w.event <= revision) || w.refusal != nil
		case <-waiting.Done():
		}
		ps.part(s, w)
		if err != nil || !again {
			return err
		}
	}
}

// changed reports whether the keys differ from those at since, and returns the present revision. If no key is newer,
// only a deletion can make them differ, and that changes their number.
func (ps *Polls[T]) changed(ctx context.Context, store kvstore.Store, s subject, since int64) (int64, bool, error) {
	now, err := ps.check(ctx, store, view.NewerThan(s.key, s.end, since))
	if err != nil || len(now.Kvs) > 0 {
		return 0, true, err
	}
	then, err := ps.check(ctx, store,
		&pb.RangeRequest{Key: []byte(s.key), RangeEnd: []byte(s.end), Revision: since, CountOnly: true})
	if kvstore.Is(err, rpctypes.ErrCompacted) || kvstore.Is(err, rpctypes.ErrFutureRev) {
		return 0, true, nil
	}
	return now.Header.GetRevision(), then.GetCount() != now.Count, err
}

// check makes a small request. That runs on a goroutine of its own, because a gRPC call doubles the stack of its caller,
// which a poll would keep while it waits: 80 MiB for 10,000 polls.
func (ps *Polls[T]) check(ctx context.Context, store kvstore.Store, q *pb.RangeRequest) (r *pb.RangeResponse, err error) {
	if err := ps.checks.take(ctx); err != nil {
		return nil, err
	}
	defer ps.checks.release()
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	var call sync.WaitGroup
	call.Go(func() { r, err = store.KV.Range(ctx, q) })
	call.Wait()
	return r, err
}

// join returns the watch of a subject. If there is none, it starts one after a revision, with the identity of store.
// The caller must call part.
func (ps *Polls[T]) join(store kvstore.Store, s subject, revision int64) (*sharedWatch, error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	w := ps.watches[s]
	if w == nil {
		done, err := ps.waits.Admit(store)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithCancel(context.Background())
		w = &sharedWatch{after: revision, user: store.User, cancel: cancel, ended: make(chan struct{})}
		ps.watches[s] = w
		go func() {
			w.event, w.refusal = firstEvent(ctx, store, s.key, s.end, revision+1)
			done()
			ps.mu.Lock()
			defer ps.mu.Unlock()
			ps.stop(s, w)
			close(w.ended)
		}()
	}
	w.waiting++
	return w, nil
}

// part undoes join. The last poll ends the watch, and waits for its goroutine.
func (ps *Polls[T]) part(s subject, w *sharedWatch) {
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
func (ps *Polls[T]) stop(s subject, w *sharedWatch) {
	w.cancel()
	if ps.watches[s] == w {
		delete(ps.watches, s)
	}
}

// firstEvent returns the revision of the last event in the first response with any, or 0 if the watch fails. It returns
// an error only if the user is at its quota.
func firstEvent(ctx context.Context, store kvstore.Store, key, end string, from int64) (int64, error) {
	stream, err := store.Watch.Watch(resume.RequireLeader(ctx))
	create := &pb.WatchCreateRequest{Key: []byte(key), RangeEnd: []byte(end), StartRevision: from}
	create.Fragment = true // the first event is enough
	if err != nil || stream.Send(resume.Create(create)) != nil {
		return 0, nil
	}
	for {
		r, err := stream.Recv()
		if kvstore.IsAtWatcherQuota(r) {
			return 0, status.Error(codes.ResourceExhausted, fault.WatcherQuota.Text)
		}
		if err != nil || r.Canceled {
			return 0, nil
		}
		if n := len(r.Events); n > 0 {
			return r.Events[n-1].Kv.GetModRevision(), nil
		}
	}
}

// current returns a result that contains all changes made before the call, and a revision at which it was true.
func (ps *Polls[T]) current(ctx context.Context, store kvstore.Store, s subject) (value T, revision int64, err error) {
	earlier := ps.loads.Load()
	var outdated int64 // the last load that is known to lack a change
	usable := func(r result[T]) bool { return r.load > outdated }
	load := func() (result[T], int, error) { return ps.load(ctx, store, s) }
	for {
		r, own, err := ps.results.Get(ctx, strconv.Quote(s.key)+s.end, usable, load)
		if err != nil {
			return value, 0, err
		}
		if own {
			return r.value, r.revision, nil
		}
		now, err := ps.check(ctx, store, view.NewerThan(s.key, s.end, r.revision))
		switch {
		case err != nil:
			return value, 0, err
		case len(now.Kvs) == 0 && now.Count == r.count && now.Header.GetRevision() >= r.revision:
			return r.value, now.Header.GetRevision(), nil
		case r.load > earlier:
			return r.value, r.revision, nil
		}
		outdated = r.load
	}
}

// load reads the keys of a subject, and returns their result with its estimated size.
func (ps *Polls[T]) load(ctx context.Context, store kvstore.Store, s subject) (r result[T], bytes int, err error) {
	r.load = ps.loads.Add(1)
	kvs, header, err := view.ReadAtMost(ctx, store, s.key, s.end, pollTimeout, ps.bytesMax)
	if err != nil {
		return r, 0, err
	}
	for _, kv := range kvs {
		bytes += len(kv.Key) + len(kv.Value)
	}
	r.value, r.revision, r.count = ps.build(s.key, kvs), header.Revision, int64(len(kvs))
	return r, bytes, nil
}
