package failover

import (
	"context"
	"errors"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/callwire"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// newStream opens a stream, which follows the rule of its method.
func (p *Pool) newStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if method == callwire.Path { // it belongs to a link, and its calls fail over one by one
		return open(metadata.NewOutgoingContext(ctx, nil), desc, conn, method, o...) // they also bring their own headers
	}
	_ = p.awaitCluster(ctx, conn, false) // only writes fail
	switch rules[method] {
	case renews:
		ctx = metadata.AppendToOutgoingContext(ctx, extension.FailoverHeader, "true")
	case restartsList:
		// The pool leaves a starting member on its own. Without the header, that member would end the connection; see rpc.Divert.
		ctx = metadata.AppendToOutgoingContext(ctx, extension.HandBackHeader, "false")
	}
	s := &stream{pool: p, caller: ctx, rule: rules[method], series: newSeries(method)}
	s.open = func(ctx context.Context, finish func(error)) (grpc.ClientStream, error) {
		return open(ctx, desc, conn, method, append(o[:len(o):len(o)], grpc.OnFinish(finish))...)
	}
	first := attemptSpec{conn: conn, needsHealth: ctx.Value(needsHealthKey{}) != nil}
	if s.rule == renews || s.rule == restartsList {
		first.awaits = aRead
	} else if method == heartbeatpb.Turns_Take_FullMethodName {
		first.awaits = aSlot
	}
	if err := s.begin(first); err != nil {
		return nil, err
	}
	return s, nil
}

type stream struct {
	// Immutable.
	pool   *Pool
	caller context.Context
	rule   rule
	open   func(_ context.Context, finish func(error)) (grpc.ClientStream, error)

	// The current attempt. Only a stream with one request has several, and its caller has sent that before it receives.
	grpc.ClientStream
	call    *call
	series  series
	request any // set while the stream can restart
}

func (s *stream) resumes() bool  { return s.rule == resumes || s.rule == renews }
func (s *stream) restarts() bool { return s.rule == restarts || s.rule == restartsList }

// begin opens the stream. If that fails, one that can restart follows the same rules as after an error of its member.
func (s *stream) begin(next attemptSpec) error {
	for {
		err := s.attempt(next)
		if err == nil || !s.restarts() {
			return err
		}
		s.pool.holdUnrouted(s.caller, err)
		if !s.moves(&next, nil, err) {
			return err
		}
		next.tried = append(next.tried, nil) // counts as a move
	}
}

// moves reports whether a stream that can restart gets another attempt after one has failed. at is nil if that one was not sent.
func (s *stream) moves(failed *attemptSpec, at *Endpoint, cause error) bool {
	mayMove, hasNext := s.pool.prospects(s.caller, failed)
	return mayMove && s.series.decide(s.caller, s.pool, cause, facts{repeatable: true, hasNext: hasNext && at != nil}) == move
}

func (s *stream) attempt(next attemptSpec) error {
	s.pool.awaitMember(s.caller)
	c := s.pool.newCall(s.caller, next, s.rule != stays)
	c.hedged, c.renews = len(next.tried), s.rule == renews
	if c.renews {
		s.pool.mu.Lock()
		c.hedged = s.pool.mu.renewalsHedged
		s.pool.mu.Unlock()
	}
	finish := func(error) { s.pool.finish(c, context.Canceled) } // the deadline of a stream says nothing about its endpoint
	inner, err := s.open(c.ctx, finish)
	if err != nil {
		finish(err)
		if errors.Is(err, errForeign) { // see Endpoint.outsider
			s.pool.rejectedAsForeign(s.caller, c, len(next.tried))
			return ErrUnavailable
		}
		return causeOf(c.ctx, err)
	}
	s.ClientStream, s.call = inner, c
	return nil
}

func (s *stream) SendMsg(m any) error {
	if s.restarts() {
		s.request = m
	}
	s.pool.mu.Lock()
	if r, ok := m.(*pb.WatchRequest); ok && r.RequestUnion == nil {
		s.pool.mu.heartbeat = pendingHeartbeat{s.call, time.Now()} // the member may delay it; without a response, a probe falls due
	} else if s.call.waiting.IsZero() {
		s.pool.awaitResponseLocked(s.call)
	}
	s.pool.mu.Unlock()
	return s.ClientStream.SendMsg(m)
}

func (s *stream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	for ; err != nil; err = s.ClientStream.RecvMsg(m) {
		if err == io.EOF {
			return err
		}
		if errors.Is(err, errForeign) {
			err = ErrUnavailable
			if s.pool.rejectedAsForeign(s.caller, s.call, len(s.call.tried)) && s.request != nil {
				err = ErrAbandoned // it restarts even without another endpoint
			}
		}
		if (isFault(err, fault.NoLeader) && s.call.background) || (s.rule == renews && isFault(err, fault.HandedBack, fault.Stopped)) {
			s.leaveLeaderless()
		}
		if s.resumes() && errors.Is(err, ErrLearner) && s.leaveLearner() {
			return errLearnerUnavailable
		}
		if err = s.restart(causeOf(s.call.ctx, err)); err != nil {
			return err
		}
	}
	s.request = nil

	var extension *heartbeatpb.Extension
	if r, ok := m.(*pb.WatchResponse); ok {
		extension = heartbeatpb.Of(r)
	}
	p, c := s.pool, s.call
	p.mu.Lock()
	defer p.mu.Unlock()
	c.waiting, c.needsNoLeader = time.Time{}, s.rule == restartsList
	if extension.GetResponse() != nil && p.mu.heartbeat.stream == c {
		p.mu.heartbeat = pendingHeartbeat{}
	}
	if c.awaits == aRead {
		p.mu.renewalsHedged = 0
	}
	if c.endpoint != nil {
		c.endpoint.heard = time.Now()
		if c.background { // as in Pool.finish
			c.endpoint.passed = c.endpoint.heard
		}
		p.mu.learners = learnerSeries{}
		p.observeLocked(c.endpoint, extension)
	}
	return nil
}

// observeLocked records the extension of a watch response, which may be nil. A heartbeat shows all that a probe does.
func (p *Pool) observeLocked(e *Endpoint, x *heartbeatpb.Extension) {
	if offer := x.GetOffer(); offer != nil {
		p.budget.Observe(offer)
	}
	if x.GetResponse().GetDeclined() {
		p.suspectLocked(e)
	}
	var id lineage.ID
	copy(id[:], x.GetResponse().GetLineage())
	if r := x.GetResponse(); r.Confirms() && !p.mu.own.differs(id) {
		p.budget.Observe(&heartbeatpb.Offer{IntervalMs: r.IntervalMs})
		p.reportLocked(e, requestid.ParsePosition(r.Position))
		e.passed, e.down, e.failed, e.suspected = e.heard, time.Time{}, false, false
	}
}

// restart sends the request again after an error, or returns the error that ends the stream.
func (s *stream) restart(cause error) error {
	if s.request == nil {
		return cause
	}
	failed := s.pool.finish(s.call, context.Canceled)
	if failed == nil || !s.moves(&s.call.attemptSpec, failed, cause) {
		return cause
	}
	if err := s.begin(attemptSpec{conn: s.call.conn, awaits: s.call.awaits, tried: append(s.call.tried, failed)}); err != nil {
		return err
	}
	if err := s.ClientStream.SendMsg(s.request); err != nil && err != io.EOF { // io.EOF: RecvMsg returns the reason
		return err
	}
	return s.CloseSend()
}

// leaveLeaderless makes later calls avoid the endpoint of a stream that has ended because its member has no leader or was
// removed. The member may end it before a probe is due.
func (s *stream) leaveLeaderless() {
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	if e := s.call.endpoint; e != nil {
		e.failed = true
		s.pool.suspectLocked(e) // the others may have no leader either
	}
}

// learnerSeries is a time in which streams have reached only learners.
type learnerSeries struct{ first, last time.Time }

// leaveLearner makes later calls avoid the endpoint of the stream, and reports whether its caller should try another one.
func (s *stream) leaveLearner() bool {
	c, p := s.call, s.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.endpoint == nil || len(p.mu.endpoints) == 1 {
		return false
	}
	c.endpoint.failed = true
	series, now := &p.mu.learners, time.Now()
	if now.Sub(series.last) > 4*pause.BackoffMax { // no caller has been retrying
		series.first = now
	}
	series.last = now
	return now.Sub(series.first) < p.options.LearnerWait
}
