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

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/base/wake"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/format/heartbeatpb"
	"github.com/kvorum/kvorum/internal/rules/lineage"
	"github.com/kvorum/kvorum/internal/rules/pace"
)

// A feed is the watch stream and the probe that the views of one store share.
//
// With a stream and a probe for each view, an idle program would send requests in proportion to its views. But a
// probe only asks for the store's revision and identity, and one progress notification covers all watchers of a stream.
// So a feed passes both to each of its followers, which compare them with their own positions.
//
// A failure of the stream or the probe ends the feed, and the sessions of all its followers. The next session starts a
// new one. But a feed that carries heartbeats outlasts a short outage, which it only reports. Otherwise all clients would
// afterwards read all their keys again, and renew each lease separately until then.
type feed struct {
	// Immutable.
	store   coord.Store
	ctx     context.Context
	cancel  context.CancelCauseFunc
	stream  *resume.Stream
	early   chan struct{} // capacity 1: a follower wants the next probe now
	joined  chan struct{} // capacity 1: the interval of probes may have changed
	running sync.WaitGroup

	carries atomic.Bool // a server has offered heartbeats on the stream

	mu struct {
		sync.Mutex
		followers map[int64]*follower // by watch ID
	}
}

// feeds has the feed that new followers of a store join. Its lock precedes that of a feed.
var feeds = struct {
	sync.Mutex
	byClient map[pb.WatchClient]*feed
}{byClient: map[pb.WatchClient]*feed{}}

// outageMax is how long a feed that carries heartbeats waits for the store.
const outageMax = 30 * time.Second

// errOldToken ends a feed whose token was valid when its stream was opened, and may no longer be.
var errOldToken = errors.New("the watch stream needs a new token")

// join creates the watcher of a follower, which must call leave. A follower with Options.Load gets a feed of its own,
// because it may apply changes slowly.
func (f *follower) join(ctx context.Context) {
	feeds.Lock()
	defer feeds.Unlock()
	fd := feeds.byClient[f.store.Watch]
	if f.options.Load != nil {
		fd = newFeed(ctx, f.store)
	} else if fd == nil || fd.ctx.Err() != nil {
		if f.store.Holdings != nil {
			ctx = metadata.AppendToOutgoingContext(ctx, heartbeatpb.Header, "true")
		}
		fd = newFeed(ctx, f.store)
		feeds.byClient[f.store.Watch] = fd
	}
	fd.mu.Lock()
	defer fd.mu.Unlock()
	f.feed = fd
	f.id = fd.stream.Add(createRequest(f.options.Key, f.options.End, max(f.first.Revision+1, f.first.from)))
	fd.mu.followers[f.id] = f
	wake.Up(fd.joined)
}

// leave undoes join. The last follower ends the feed, and waits for its goroutines.
func (f *follower) leave() {
	if f.feed.remove(f) {
		f.feed.running.Wait()
	} else {
		f.feed.stream.Send(resume.Cancel(f.id))
	}
}

func (fd *feed) remove(f *follower) (last bool) {
	feeds.Lock()
	defer feeds.Unlock()
	fd.mu.Lock()
	defer fd.mu.Unlock()
	delete(fd.mu.followers, f.id)
	if len(fd.mu.followers) > 0 {
		return false
	}
	fd.cancel(nil)
	if feeds.byClient[fd.store.Watch] == fd {
		delete(feeds.byClient, fd.store.Watch)
	}
	return true
}

func newFeed(ctx context.Context, store coord.Store) *feed {
	fd := &feed{store: store, early: make(chan struct{}, 1), joined: make(chan struct{}, 1)}
	fd.mu.followers = map[int64]*follower{}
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
	for _, f := range fd.followers() {
		f.report(err)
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

func (fd *feed) followers() []*follower {
	fd.mu.Lock()
	defer fd.mu.Unlock()
	return slices.AppendSeq(make([]*follower, 0, len(fd.mu.followers)), maps.Values(fd.mu.followers))
}

// receive passes each response of the stream to the followers that it concerns.
func (fd *feed) receive() error {
	for accepted := false; ; {
		r, err := fd.stream.Recv()
		if err == nil && accepted && r.Created && r.Canceled && coord.Denied(cancelError(r.CancelReason)) {
			return errOldToken // etcd checks the stream's token for each new watcher, whose user has just read the keys
		}
		if accepted && coord.NeedsLogin(err) {
			return errOldToken
		}
		if err != nil {
			return err
		}
		if !accepted {
			wake.Up(fd.joined) // the server may have offered heartbeats
		}
		accepted = accepted || !r.Canceled
		for _, f := range fd.recipients(r) {
			f.step(func() error { return f.handle(r) })
		}
	}
}

func (fd *feed) recipients(r *pb.WatchResponse) []*follower {
	if r.WatchId < 0 {
		if !r.Canceled && fd.stream.Ordering() != resume.Ordered {
			return nil
		}
		return fd.followers()
	}
	fd.mu.Lock()
	defer fd.mu.Unlock()
	if f := fd.mu.followers[r.WatchId]; f != nil {
		return []*follower{f}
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
	all := fd.followers()
	if len(all) == 0 {
		return false
	}
	positions := make([]lineage.Position, len(all))
	for i, f := range all {
		positions[i] = f.first.Position
		positions[i].Revision = f.revision.Load()
	}
	var now lineage.Position
	o := mostPatient(all).options
	err := fd.repeat(fd.ctx, func() (err error) {
		now, err = readPosition(fd.ctx, fd.store, o, true)
		return err
	})
	isLost := func(at lineage.Position) bool { return at.ID.IsZero() || !now.Continues(at) }
	return err == nil && !now.ID.IsZero() && !slices.ContainsFunc(positions, isLost)
}
