// Package resume continues watches at another member when their stream breaks. The package client, the commands, views
// and the proxy all use its Stream.
//
// The simple design remembers the revision of each watcher's last event, and after an error creates the watcher again at
// the next one. It fails in three ways.
//
// A watcher without events keeps an old revision, which has been compacted by the time it is needed. So the stream
// requests progress notifications, and advances all watchers to their revision. But some servers send such a notification
// ahead of events that they have already queued. A watcher that resumed there would skip them, so each connection first
// finds out what kind of server it has reached (progress.go). A compaction can still pass a position that is seconds old, so
// kvorum notifies the watchers with ProgressNotify after each one. A transparent stream sets that option for all its watchers.
//
// A stream may end without an error. A member can be frozen, or cut off from the others, while a balancer keeps the
// connection alive. Silence alone proves nothing, since the keys may not have changed. So the stream sends requests that a
// working server must respond to, and replaces a connection on which they get no response (monitor.go).
//
// The caller must not notice any of this. A server assigns its own IDs to the watchers of each connection, confirms them
// again, and responds to requests that the caller has never sent. The stream translates the IDs, and drops those responses
// (watchers.go).
//
// A Stream trusts that a revision means the same at every endpoint. Package view also handles a restored store.
//
//	RS1: a watcher receives each event once and in order, however often the connection breaks.
//	RS2: a watcher is confirmed or rejected once, and keeps its ID.
//	RS3: a progress notification advances a watcher only if its server is known to send it after the events.
//	RS4: a connection on which the server has stopped responding is replaced after six seconds, or nine of its
//	     intervals of heartbeats if that is longer.
package resume

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// Options configures a Stream. Open and Resumes are required.
type Options struct {
	// Open opens a watch stream to a member.
	Open func(context.Context) (pb.Watch_WatchClient, error)

	// Resumes reports whether to open another stream after an error.
	Resumes func(error) bool

	// LeaderWait is how long to try further members after one has ended the stream because it has no leader. That
	// member may only be starting or cut off. By default, Resumes decides. It applies only if the
	// stream's context requires a leader.
	LeaderWait time.Duration

	// LogsIn says that Open obtains a new token if the last one was rejected. The stream then outlasts a change of
	// authentication, without calling Resumes.
	LogsIn bool

	// Transparent gives progress requests the meaning that they have at a server: the caller receives only the
	// notifications that it has requested, and a request may have no response. By default, it also receives those that
	// the stream requests for itself, and its request is repeated every second until it has a response.
	Transparent bool

	// Receive returns the next response with the events of all its fragments, since a watcher cannot resume within a
	// revision. By default, their size is not limited.
	Receive func(context.Context, pb.Watch_WatchClient) (*pb.WatchResponse, error)
}

// Stream is a watch stream that outlasts its connections. It assigns the IDs of its watchers.
type Stream struct {
	// Immutable.
	ctx     context.Context
	options Options
	wake    chan struct{} // capacity 1: requests are queued

	timeoutTicks atomic.Int64 // the ticks of silence that end a connection

	// Owned by Recv.
	conn       *connection // nil between connections
	retry      pause.Backoff
	leaderless time.Time // when the current series of errors without a leader began, or zero

	mu struct {
		sync.Mutex
		watchers
	}
}

// connection is a stream to one member, with the goroutines that send its requests and monitor it.
type connection struct {
	ctx     context.Context
	cancel  context.CancelCauseFunc
	stream  meteredStream
	running sync.WaitGroup

	leaderless bool // it does not require a leader; see leaderSearch
}

// Watch returns a stream that connects with the first call of Recv. To release it, the caller must cancel ctx.
func Watch(ctx context.Context, o Options) *Stream {
	if o.Receive == nil {
		o.Receive = receiveWhole
	}
	s := &Stream{ctx: ctx, options: o, wake: make(chan struct{}, 1)}
	s.mu.all, s.mu.logsIn, s.mu.transparent = map[int64]*watcher{}, o.LogsIn, o.Transparent
	s.timeoutTicks.Store(silentTicks)
	return s
}

// Send queues a request, which the caller must not change afterwards. It never blocks, and is safe for concurrent use.
func (s *Stream) Send(r *pb.WatchRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.request(r)
	wake.Up(s.wake)
}

// Add is Send for the creation of a watcher. It returns the ID that all responses for the watcher have.
func (s *Stream) Add(r *pb.WatchCreateRequest) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	wake.Up(s.wake)
	return s.mu.add(r)
}

// RequestProgress is Send for a progress request, unless an earlier one is waiting for its response.
func (s *Stream) RequestProgress() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.wantsProgress {
		s.mu.request(Progress())
		wake.Up(s.wake)
	}
}

// Recv returns the next response. An error ends the stream.
func (s *Stream) Recv() (*pb.WatchResponse, error) {
	for {
		r, err := s.receive()
		if err == nil {
			return r, nil
		}
		cause := context.Cause(s.conn.ctx)
		accepted := s.disconnect()
		if cause == errSearchLeader {
			continue
		}
		if cause == ErrSilent {
			err = cause
		}
		if cause == ErrSilent && accepted {
			s.extendTimeout()
		}
		if s.ctx.Err() != nil || !s.resumes(err, accepted) || !s.retry.Wait(s.ctx) {
			return nil, err
		}
	}
}

// Ordering returns what is known about the server of the current connection. If it is called between two calls of Recv,
// that is the server of the last response.
func (s *Stream) Ordering() Ordering {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.progress.ordering
}

// resumes reports whether to replace a connection. A token that no watcher was accepted with is already a new one.
func (s *Stream) resumes(err error, accepted bool) bool {
	if s.options.LogsIn && accepted && kvstore.NeedsLogin(err) {
		return true
	}
	if !kvstore.Is(err, rpctypes.ErrNoLeader) {
		return s.options.Resumes(err)
	}
	if s.options.LeaderWait == 0 && requiresLeader(s.ctx) {
		return s.options.Resumes(err)
	}
	if s.leaderless.IsZero() {
		s.leaderless = time.Now()
	}
	return !requiresLeader(s.ctx) || time.Since(s.leaderless) < s.options.LeaderWait
}

// RequireLeader returns the context of a stream that a member ends when it has no leader.
func RequireLeader(ctx context.Context) context.Context {
	if requiresLeader(ctx) {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
}

func requiresLeader(ctx context.Context) bool {
	headers, _ := metadata.FromOutgoingContext(ctx)
	return len(headers[rpctypes.MetadataRequireLeaderKey]) > 0
}

// receive returns the next response for the caller from the current connection, which it opens if necessary.
func (s *Stream) receive() (*pb.WatchResponse, error) {
	if s.conn == nil {
		if err := s.connect(); err != nil {
			return nil, err
		}
	}
	for {
		r, err := s.options.Receive(s.conn.ctx, &s.conn.stream)
		if err != nil {
			return nil, err
		}
		s.adjustTimeout(r, s.conn.stream.waited)
		s.retry, s.leaderless = pause.Backoff{}, time.Time{}
		s.mu.Lock()
		deliver, err := s.mu.translate(r)
		if len(s.mu.queue) > 0 {
			wake.Up(s.wake)
		}
		s.mu.Unlock()
		if deliver || err != nil {
			return r, err
		}
	}
}

// connect sets s.conn, also if it fails.
func (s *Stream) connect() (err error) {
	c := new(connection)
	c.ctx, c.cancel = context.WithCancelCause(s.ctx)
	c.leaderless = !requiresLeader(s.ctx) && !s.leaderless.IsZero() && time.Since(s.leaderless) >= leaderSearch
	if !c.leaderless {
		c.ctx = RequireLeader(c.ctx)
	}
	s.conn = c
	c.stream.waiting.Store(true) // Open may log in at a frozen member
	c.running.Go(func() { s.monitor(c) })
	if c.stream.Watch_WatchClient, err = s.options.Open(c.ctx); err != nil {
		return err
	}
	c.stream.silence.Store(0)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.restart()
	c.running.Go(func() { s.sendLoop(c) })
	return nil
}

// disconnect closes the connection, and reports whether its server has accepted a watcher.
func (s *Stream) disconnect() (accepted bool) {
	s.conn.cancel(nil)
	s.conn.running.Wait()
	s.conn = nil
	s.mu.Lock()
	defer s.mu.Unlock()
	accepted = s.mu.accepted
	s.mu.heartbeats.finish(nil)
	s.mu.session = session{}
	return accepted
}

// sendLoop has its own goroutine, because a member may not read requests until its responses are received.
func (s *Stream) sendLoop(c *connection) {
	for {
		s.mu.Lock()
		requests := s.mu.queue
		s.mu.queue = nil
		s.mu.Unlock()
		for _, r := range requests {
			if c.stream.Send(r) != nil {
				return // Recv returns the cause
			}
		}
		select {
		case <-s.wake:
		case <-c.ctx.Done():
			return
		}
	}
}

func receiveWhole(_ context.Context, from pb.Watch_WatchClient) (*pb.WatchResponse, error) {
	whole, err := from.Recv()
	for err == nil && whole.Fragment {
		var next *pb.WatchResponse
		next, err = from.Recv()
		whole.Events, whole.Fragment = append(whole.Events, next.GetEvents()...), next.GetFragment()
	}
	return whole, err
}
