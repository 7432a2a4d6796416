package merge

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

const (
	leaderTimeout = 5 * time.Second // how long a client that requires a leader waits for a healthy member
	leaderWait    = time.Second     // how long other members are tried after one has reported that it has no leader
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
	stream *resume.Stream

	// Under Watches.mu.
	cursors         map[*cursor]struct{}
	progressPending bool // a progress request has no response yet

	creating map[int64]*cursor // cursors whose creation is not confirmed, by watch ID
	running  map[int64]*cursor // by watch ID
}

func (g *group) mainStream() *memberStream {
	if g.main == nil {
		g.main = g.newStream()
	}
	return g.main
}

func (g *group) newStream() *memberStream {
	s := &memberStream{
		group: g, cursors: map[*cursor]struct{}{}, creating: map[int64]*cursor{}, running: map[int64]*cursor{},
	}
	s.ctx, s.cancel = context.WithCancel(metadata.NewOutgoingContext(g.of.ctx, g.headers))
	s.stream = resume.Watch(s.ctx, resume.Options{
		Open: s.open, Resumes: s.resumes, LeaderWait: leaderWait, Receive: g.of.receiveWhole,
	})
	g.of.running.Go(s.run)
	return s
}

func (s *memberStream) add(c *cursor) {
	s.cursors[c] = struct{}{}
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
	c.id = s.stream.Add(r)
	s.creating[c.id] = c
}

func (s *memberStream) remove(c *cursor) {
	c.running = false
	delete(s.creating, c.id)
	delete(s.running, c.id)
	s.stream.Send(resume.Cancel(c.id))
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

// requestProgress asks the member to report progress of the stream.
func (s *memberStream) requestProgress() {
	s.progressPending = true
	s.stream.RequestProgress()
}

// run handles the responses of the stream until its last cursor is closed.
func (s *memberStream) run() {
	w := s.group.of
	for {
		m, err := s.stream.Recv()
		if err != nil {
			w.fail(s, err)
			return
		}
		w.mu.Lock()
		switch {
		case s.ctx.Err() != nil:
		case m.Fragment:
			w.handleTooLarge(s, m)
		default:
			w.handle(s, m)
		}
		w.mu.Unlock()
	}
}

func (s *memberStream) resumes(err error) bool {
	s.group.of.options.Logger.Debug("a watch stream to a member broke", "error", err)
	return err != errNoLeader && !final(err)
}

// final reports whether an error is for the client because every member would
// return it.
func final(err error) bool {
	switch status.Code(err) {
	case codes.Unauthenticated, codes.PermissionDenied, codes.InvalidArgument, codes.FailedPrecondition, codes.Unimplemented:
		return true
	}
	return isNoLeader(err)
}

func isNoLeader(err error) bool { return status.Convert(err).Message() == fault.NoLeader.Text }

// fail ends all clients that depend on a stream.
func (w *Watches) fail(s *memberStream, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case s.ctx.Err() != nil:
		return
	case err == errNoLeader:
		err = refusal(fault.NoLeader)
	case err == resume.ErrTokenExpired:
		err = errTokenExpired
	}
	for c := range s.cursors {
		for x := range w.release(c) {
			x.client.out.end(err)
		}
	}
	s.close()
}

var errNoLeader = errors.New("no member has a leader")

// open opens a connection. For clients that require a leader, it waits only for leaderTimeout.
func (s *memberStream) open(ctx context.Context) (pb.Watch_WatchClient, error) {
	members := pb.NewWatchClient(s.group.of.options.Upstream)
	if _, wanted := s.group.headers[leaderHeader]; !wanted {
		return members.Watch(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	timeout := time.AfterFunc(leaderTimeout, cancel)
	stream, err := members.Watch(ctx)
	if !timeout.Stop() {
		return nil, errNoLeader
	}
	return stream, err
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
	case m.Created:
		c := s.creating[m.WatchId]
		if c == nil {
			return
		}
		delete(s.creating, c.id)
		if m.Canceled {
			w.handleRefused(c, m)
			return
		}
		c.running, s.group.offered = true, s.stream.OffersHeartbeats()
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
// reached its revision, unless the member may send it ahead of their events.
func (w *Watches) handleProgress(s *memberStream, m *pb.WatchResponse) {
	s.progressPending = false
	ordered, synced := s.stream.Ordering() == resume.Ordered, true
	if ordered {
		for _, c := range s.running {
			w.advance(c, m.Header)
		}
	}
	for _, c := range s.running {
		switch {
		case w.joinMain(c):
		case ordered:
			synced = false
		default: // only an event could advance it
			w.continueOnMain(c, c.next)
		}
	}
	if s.group.main == s {
		w.sendProgress(s.group, m.Header, ordered)
	} else if !synced {
		s.requestProgress()
	}
}
