package merge

import (
	"context"
	"errors"
	"log/slog"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/base/wake"
	"github.com/kvorum/kvorum/internal/client/failover"
)

const (
	progressTimeout  = time.Second      // how long to wait for a progress report before asking again
	progressInterval = 10 * time.Second // interval between progress requests when no client asks for one
	leaderTimeout    = 5 * time.Second  // how long a client that requires a leader waits for a healthy member
)

// memberStream is a watch stream to a member. It is opened again when it
// breaks, and its cursors continue where they were.
//
// Each group has one main stream, for cursors that have reached the present
// revision. A cursor that reads history has a separate stream: a member
// reports progress only for a whole stream, once all of its watchers are
// synced.
type memberStream struct {
	// Immutable.
	group  *group
	ctx    context.Context // ends with the last cursor
	cancel context.CancelFunc
	wake   chan struct{} // capacity 1: queue is not empty

	// Under Watches.mu.
	cursors         map[*cursor]struct{}
	progressPending bool      // a progress request has no response yet
	requestedAt     time.Time // the latest progress request
	progressAt      time.Time // the latest progress report

	// State of the current connection.
	connected bool
	creating  []*cursor         // cursors whose creation is not confirmed, in the order of the requests
	running   map[int64]*cursor // by watch ID
	queue     []*pb.WatchRequest
}

func (g *group) mainStream() *memberStream {
	if g.main == nil {
		g.main = g.newStream()
	}
	return g.main
}

func (g *group) newStream() *memberStream {
	s := &memberStream{group: g, wake: make(chan struct{}, 1), cursors: map[*cursor]struct{}{}}
	s.ctx, s.cancel = context.WithCancel(metadata.NewOutgoingContext(g.of.ctx, g.headers))
	g.of.running.Go(s.run)
	return s
}

func (s *memberStream) add(c *cursor) {
	s.cursors[c] = struct{}{}
	if s.connected {
		s.create(c)
	}
}

func (s *memberStream) create(c *cursor) {
	s.creating = append(s.creating, c)
	r := &pb.WatchCreateRequest{
		Key: []byte(c.spec.key), RangeEnd: []byte(c.spec.end), StartRevision: c.next,
		PrevKv: c.spec.previous, ProgressNotify: true, Fragment: true,
	}
	if c.spec.noPut {
		r.Filters = append(r.Filters, pb.WatchCreateRequest_NOPUT)
	}
	if c.spec.noDelete {
		r.Filters = append(r.Filters, pb.WatchCreateRequest_NODELETE)
	}
	s.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}})
}

func (s *memberStream) remove(c *cursor) {
	if c.running {
		c.running = false
		delete(s.running, c.id)
		s.send(cancelRequest(c.id))
	}
	delete(s.cursors, c)
	if len(s.cursors) == 0 {
		s.close()
	}
}

// close ends a stream without cursors.
func (s *memberStream) close() {
	s.cancel()
	if s.group.main == s {
		s.group.main = nil
		for c := range s.group.awaitProgress { // the response will not come
			delete(s.group.awaitProgress, c)
			s.group.wantProgress[c] = struct{}{}
		}
	}
}

func cancelRequest(id int64) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}}
}

func (s *memberStream) send(r *pb.WatchRequest) {
	s.queue = append(s.queue, r)
	wake.Up(s.wake)
}

// requestProgress asks the member to report progress of the stream.
func (s *memberStream) requestProgress() {
	s.progressPending, s.requestedAt = true, time.Now()
	if s.connected {
		s.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
	}
}

// run keeps the stream connected until its last cursor is closed.
func (s *memberStream) run() {
	w := s.group.of
	if err := retry(s.ctx, w.options.Logger, s.serve); err != nil {
		w.fail(s, err)
	}
}

// retry calls serve with a backoff until ctx ends. An error that every member would
// return ends it, and is returned.
func retry(ctx context.Context, log *slog.Logger, serve func() (received bool, err error)) error {
	var pauses failover.Backoff
	for {
		received, err := serve()
		if ctx.Err() != nil {
			return nil
		}
		if final(err) {
			return err
		}
		log.Debug("a stream to a member broke and is opened again", "error", err)
		if received {
			pauses = failover.Backoff{}
		}
		if !pauses.Wait(ctx) {
			return nil
		}
	}
}

// final reports whether an error is for the client because every member would
// return it.
func final(err error) bool {
	switch status.Code(err) {
	case codes.Unauthenticated, codes.PermissionDenied, codes.InvalidArgument, codes.FailedPrecondition, codes.Unimplemented:
		return true
	}
	return status.Convert(err).Message() == fault.NoLeader.Text
}

// fail ends all clients that depend on a stream.
func (w *Watches) fail(s *memberStream, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for c := range s.cursors {
		for x := range w.release(c) {
			x.client.out.end(err)
		}
	}
	s.close()
}

var errNoLeader = errors.New("no member has a leader")

// serve opens a connection and uses it until it breaks. It reports whether
// anything was received.
func (s *memberStream) serve() (received bool, err error) {
	w := s.group.of
	ctx, cancel := context.WithCancelCause(s.ctx)
	defer cancel(nil)
	var noLeader *time.Timer
	if _, wanted := s.group.headers[leaderHeader]; wanted {
		noLeader = time.AfterFunc(leaderTimeout, func() { cancel(errNoLeader) })
	}
	stream, err := pb.NewWatchClient(w.options.Upstream).Watch(ctx)
	if noLeader != nil && !noLeader.Stop() {
		return false, refusal(fault.NoLeader)
	}
	if err != nil {
		return false, err
	}

	w.mu.Lock()
	s.restart()
	w.mu.Unlock()
	written := make(chan struct{})
	go func() {
		defer close(written)
		s.writeLoop(ctx, stream)
	}()
	defer func() {
		cancel(nil)
		<-written
		w.mu.Lock()
		s.disconnected()
		w.mu.Unlock()
	}()
	for {
		m, fits, err := w.receiveWhole(ctx, stream)
		if err != nil {
			return received, err
		}
		received = true
		w.mu.Lock()
		switch {
		case s.ctx.Err() != nil:
		case fits:
			w.handle(s, m)
		default:
			w.handleTooLarge(s, m)
		}
		w.mu.Unlock()
	}
}

// restart creates all cursors on a new connection.
func (s *memberStream) restart() {
	s.connected = true
	s.progressAt = time.Now()
	s.creating, s.running, s.queue = nil, map[int64]*cursor{}, nil
	for c := range s.cursors {
		s.create(c)
	}
	if s.progressPending {
		s.requestProgress()
	}
}

func (s *memberStream) disconnected() {
	s.connected = false
	for _, c := range s.running {
		c.running = false
	}
}

// writeLoop sends requests, and repeats progress requests.
func (s *memberStream) writeLoop(ctx context.Context, stream pb.Watch_WatchClient) {
	w := s.group.of
	ticker := time.NewTicker(progressTimeout)
	defer ticker.Stop()
	for {
		w.mu.Lock()
		if s.group.main == s {
			w.requestProgress(s.group)
		}
		now := time.Now()
		unanswered := s.progressPending && now.Sub(s.requestedAt) >= progressTimeout
		if unanswered || (!s.progressPending && now.Sub(s.progressAt) >= progressInterval) {
			s.requestProgress()
		}
		out := s.queue
		s.queue = nil
		w.mu.Unlock()
		for _, r := range out {
			if stream.Send(r) != nil {
				return // Recv returns the reason
			}
		}
		select {
		case <-s.wake:
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// handle processes a response of a member.
func (w *Watches) handle(s *memberStream, m *pb.WatchResponse) {
	if h := m.Header; h != nil {
		w.ObserveRevision(h.ClusterId, h.Revision)
		s.group.header = h
	} else {
		m.Header = w.headerOf(s.group)
	}
	switch {
	case m.Created && len(s.creating) > 0:
		c := s.creating[0]
		s.creating = s.creating[1:]
		if m.Canceled {
			if !c.closed {
				w.handleRefused(c, m)
			}
			return
		}
		if c.closed {
			s.send(cancelRequest(m.WatchId))
			return
		}
		c.id, c.running = m.WatchId, true
		s.running[c.id] = c
		w.handleCreated(c, m.Header.Revision)
	case m.Canceled:
		if c := s.running[m.WatchId]; c != nil {
			c.running = false
			delete(s.running, m.WatchId)
			w.handleCanceled(c, m)
		}
	case len(m.Events) > 0:
		if c := s.running[m.WatchId]; c != nil {
			w.handleEvents(c, m)
		}
	case m.WatchId == noID:
		w.handleProgress(s, m)
	default:
		if c := s.running[m.WatchId]; c != nil {
			w.advance(c, m.Header)
			w.notifyProgress(c, m.Header)
		}
	}
}

// handleProgress processes a progress report: all cursors of the stream have
// reached its revision.
func (w *Watches) handleProgress(s *memberStream, m *pb.WatchResponse) {
	s.progressPending, s.progressAt = false, time.Now()
	synced := true
	for _, c := range s.running {
		w.advance(c, m.Header)
	}
	for _, c := range s.running {
		synced = w.joinMain(c) && synced
	}
	if s.group.main == s {
		w.sendProgress(s.group, m.Header)
	} else if !synced {
		s.requestProgress()
	}
}
