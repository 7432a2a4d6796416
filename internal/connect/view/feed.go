package view

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/protocol/pace"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// A feed is the watch stream and the probe that the views of one store share.
//
// With a stream and a probe for each view, an idle program would send requests in proportion to its views. But a
// probe only asks for the store's revision and identity, and one progress notification covers all watchers of a stream.
// So a feed passes both to each of its watchers, which compare them with their own revisions.
//
// A failure of the stream or the probe ends the feed, and the sessions of all its watchers. The next session starts a
// new one. But a feed that carries heartbeats outlasts a short outage, which it only reports. Otherwise all clients would
// afterwards read all their keys again, and renew each lease separately until then.
type feed struct {
	// Immutable.
	store   kvstore.Store
	ctx     context.Context
	cancel  context.CancelCauseFunc
	stream  *resume.Stream
	early   chan struct{} // capacity 1: a watcher wants the next probe now
	joined  chan struct{} // capacity 1: the interval of probes may have changed
	running sync.WaitGroup

	carries atomic.Bool // a server has offered heartbeats on the stream

	mu struct {
		sync.Mutex
		watchers map[int64]*watcher // by watch ID
	}
}

// feeds has the feed that new watchers of a store join. Its lock precedes that of a feed.
var feeds = struct {
	sync.Mutex
	byClient map[pb.WatchClient]*feed
}{byClient: map[pb.WatchClient]*feed{}}

// outageMax is how long a feed that carries heartbeats waits for the store.
const outageMax = 30 * time.Second

// errOldToken ends a feed whose token was valid when its stream was opened, and may no longer be.
var errOldToken = errors.New("the watch stream needs a new token")

// join creates the watcher in the store. The caller must call leave. A watcher with Options.Load gets a feed of its own,
// because it may apply changes slowly.
func (w *watcher) join(ctx context.Context) {
	feeds.Lock()
	defer feeds.Unlock()
	fd := feeds.byClient[w.store.Watch]
	if w.options.Load != nil {
		fd = newFeed(ctx, w.store)
	} else if fd == nil || fd.ctx.Err() != nil {
		if w.store.Holdings != nil {
			ctx = metadata.AppendToOutgoingContext(ctx, extension.HeartbeatHeader, "true")
		}
		fd = newFeed(ctx, w.store)
		feeds.byClient[w.store.Watch] = fd
	}
	fd.mu.Lock()
	defer fd.mu.Unlock()
	w.feed = fd
	w.id = fd.stream.Add(createRequest(w.options.Key, w.options.End, max(w.first.Revision+1, w.first.from)))
	fd.mu.watchers[w.id] = w
	wake.Up(fd.joined)
}

// leave undoes join. The last watcher ends the feed, and waits for its goroutines.
func (w *watcher) leave() {
	if w.feed.remove(w) {
		w.feed.running.Wait()
	} else {
		w.feed.stream.Send(resume.Cancel(w.id))
	}
}

func (fd *feed) remove(w *watcher) (last bool) {
	feeds.Lock()
	defer feeds.Unlock()
	fd.mu.Lock()
	defer fd.mu.Unlock()
	delete(fd.mu.watchers, w.id)
	if len(fd.mu.watchers) > 0 {
		return false
	}
	fd.cancel(nil)
	if feeds.byClient[fd.store.Watch] == fd {
		delete(feeds.byClient, fd.store.Watch)
	}
	return true
}

func newFeed(ctx context.Context, store kvstore.Store) *feed {
	fd := &feed{store: store, early: make(chan struct{}, 1), joined: make(chan struct{}, 1)}
	fd.mu.watchers = map[int64]*watcher{}
	fd.ctx, fd.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	fd.stream = watch(fd.ctx, store, fd.movesOn)
	fd.running.Go(func() { fd.cancel(fd.receive()) })
	fd.running.Go(func() { fd.cancel(fd.probeLoop()) })
	return fd
}

// movesOn reports whether a stream that has ended continues at another member.
func (fd *feed) movesOn(err error) bool {
	switch {
	case errors.Is(err, failover.ErrAbandoned), errors.Is(err, resume.ErrSilent): // only its member has failed
	case fd.outlasts(err):
		fd.report(err)
	default:
		return false
	}
	return fd.isSameStore()
}

func (fd *feed) outlasts(err error) bool { return fd.carries.Load() && failover.Transient(err) }

func (fd *feed) report(err error) {
	for _, w := range fd.watchers() {
		w.report(err)
	}
}

// repeat calls read until it succeeds, or until the feed has to end.
func (fd *feed) repeat(ctx context.Context, read func() error) error {
	var retry pause.Backoff
	for began := time.Now(); ; {
		err := read()
		if ctx.Err() != nil || !fd.outlasts(err) {
			return err
		}
		if time.Since(began) > outageMax {
			return err
		}
		fd.report(err)
		pause.For(ctx, retry.Next()+fd.store.Budget.Spend(2*pace.IntervalMax.Duration()))
	}
}

func (fd *feed) watchers() []*watcher {
	fd.mu.Lock()
	defer fd.mu.Unlock()
	return slices.AppendSeq(make([]*watcher, 0, len(fd.mu.watchers)), maps.Values(fd.mu.watchers))
}

// receive passes each response of the stream to the watchers that it concerns.
func (fd *feed) receive() error {
	for accepted := false; ; {
		r, err := fd.stream.Recv()
		if err == nil && accepted && r.Created && r.Canceled && kvstore.Denied(cancelError(r.CancelReason)) {
			return errOldToken // etcd checks the stream's token for each new watcher, whose user has just read the keys
		}
		if accepted && kvstore.NeedsLogin(err) {
			return errOldToken
		}
		if err != nil {
			return err
		}
		if !accepted {
			wake.Up(fd.joined) // the server may have offered heartbeats
		}
		accepted = accepted || !r.Canceled
		for _, w := range fd.recipients(r) {
			w.step(func() error { return w.handle(r) })
		}
	}
}

func (fd *feed) recipients(r *pb.WatchResponse) []*watcher {
	if r.WatchId < 0 {
		if !r.Canceled && fd.stream.Ordering() != resume.Ordered {
			return nil
		}
		return fd.watchers()
	}
	fd.mu.Lock()
	defer fd.mu.Unlock()
	if w := fd.mu.watchers[r.WatchId]; w != nil {
		return []*watcher{w}
	}
	return nil
}

// requestProgress requests a progress notification. It returns false if those of the server are of no use.
func (fd *feed) requestProgress() bool {
	if o := fd.stream.Ordering(); o == resume.Unordered || o == resume.Ignored {
		return false
	}
	fd.stream.RequestProgress()
	return true
}

// isSameStore reports whether the store certainly has the lineage of all copies.
func (fd *feed) isSameStore() bool {
	all := fd.watchers()
	if len(all) == 0 {
		return false
	}
	revisions := make([]lineage.StoreRevision, len(all))
	for i, w := range all {
		revisions[i] = w.first.StoreRevision
		revisions[i].Revision = w.revision.Load()
	}
	var now lineage.StoreRevision
	o := mostPatient(all).options
	err := fd.repeat(fd.ctx, func() (err error) {
		now, err = readRevision(fd.ctx, fd.store, o, true)
		return err
	})
	isLost := func(at lineage.StoreRevision) bool { return at.ID.IsZero() || !now.Continues(at) }
	return err == nil && !now.ID.IsZero() && !slices.ContainsFunc(revisions, isLost)
}
