// Package resume continues watches at another member when their stream breaks. The package client, the commands, views
// and the proxy all use its Stream.
//
// A Stream trusts that a revision means the same at every endpoint. Package view also handles a restored store.
//
//	R1: a watcher receives each event once and in order, however often the connection breaks.
//	R2: a watcher is confirmed once, in the order of the requests, and keeps its ID.
package resume

import (
	"context"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/base/wake"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
)

// ProgressInterval is the interval between the progress requests that keep idle watchers resumable.
const ProgressInterval = 10 * time.Second

// Options configures a Stream. Open and Resumes are required.
type Options struct {
	// Open opens a watch stream to a member.
	Open func(context.Context) (pb.Watch_WatchClient, error)

	// Resumes reports whether to open another stream after an error.
	Resumes func(error) bool

	// LeaderWait is how long to try further members after one has ended the stream because it has no leader. That
	// member may only be starting or cut off. By default, the first such error is final.
	LeaderWait time.Duration

	// TrackProgress makes the stream request progress notifications for its own use. Without any, an idle watcher resumes
	// at the revision of its last event, which may have been compacted. Callers that request them regularly leave it unset.
	TrackProgress bool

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

	// Owned by Recv.
	conn       *connection // nil between connections
	retry      failover.Backoff
	leaderless time.Time // when the current series of errors without a leader began, or zero

	mu struct {
		sync.Mutex
		watchers
	}
}

// connection is a stream to one member, and the goroutine that sends its requests.
type connection struct {
	ctx     context.Context
	cancel  context.CancelFunc
	stream  pb.Watch_WatchClient
	sending sync.WaitGroup
}

// Watch returns a stream that connects with the first call of Recv. To release it, the caller must cancel ctx.
func Watch(ctx context.Context, o Options) *Stream {
	if o.Receive == nil {
		o.Receive = receiveWhole
	}
	s := &Stream{ctx: ctx, options: o, wake: make(chan struct{}, 1)}
	s.mu.all = map[int64]*watcher{}
	return s
}

// Send queues a request, which the caller must not change afterwards. It never blocks, and is safe for concurrent use.
func (s *Stream) Send(r *pb.WatchRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.request(r)
	wake.Up(s.wake)
}

// Recv returns the next response. An error ends the stream.
func (s *Stream) Recv() (*pb.WatchResponse, error) {
	for {
		r, err := s.receive()
		if err == nil {
			return r, nil
		}
		s.disconnect()
		if s.ctx.Err() != nil || !s.resumes(err) || !s.retry.Wait(s.ctx) {
			return nil, err
		}
	}
}

func (s *Stream) resumes(err error) bool {
	if !coord.Is(err, rpctypes.ErrNoLeader) {
		return s.options.Resumes(err)
	}
	if s.leaderless.IsZero() {
		s.leaderless = time.Now()
	}
	return time.Since(s.leaderless) < s.options.LeaderWait
}

// receive returns the next response for the caller from the current connection, which it opens if necessary.
func (s *Stream) receive() (*pb.WatchResponse, error) {
	if s.conn == nil {
		if err := s.connect(); err != nil {
			return nil, err
		}
	}
	for {
		r, err := s.options.Receive(s.conn.ctx, s.conn.stream)
		if err != nil {
			return nil, err
		}
		s.retry, s.leaderless = failover.Backoff{}, time.Time{}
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

func (s *Stream) connect() (err error) {
	c := new(connection)
	c.ctx, c.cancel = context.WithCancel(s.ctx)
	if c.stream, err = s.options.Open(c.ctx); err != nil {
		c.cancel()
		return err
	}
	s.conn = c
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.restart()
	c.sending.Go(func() { s.sendLoop(c) })
	return nil
}

func (s *Stream) disconnect() {
	if s.conn == nil {
		return
	}
	s.conn.cancel()
	s.conn.sending.Wait()
	s.conn = nil
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.connected = false
}

// sendLoop has its own goroutine, because a member may not read requests until its responses are received.
func (s *Stream) sendLoop(c *connection) {
	var progressDue <-chan time.Time
	if s.options.TrackProgress {
		progressDue = time.Tick(ProgressInterval)
	}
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
		case <-progressDue:
			s.mu.Lock()
			s.mu.trackProgress()
			s.mu.Unlock()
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
