package failover

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/fault"
)

// newStream opens a stream, which follows the rule of its method.
func (p *Pool) newStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	s := &stream{pool: p, caller: ctx, rule: rules[method]}
	s.open = func(ctx context.Context, finish func(error)) (grpc.ClientStream, error) {
		return open(ctx, desc, conn, method, append(o[:len(o):len(o)], grpc.OnFinish(finish))...)
	}
	if err := s.attempt(call{conn: conn, needsHealth: ctx.Value(needsHealthKey{}) != nil, prompt: s.rule == renews}); err != nil {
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
	ctx     context.Context
	call    *call
	request any // set while the stream can restart
}

func (s *stream) resumes() bool  { return s.rule == resumes || s.rule == renews }
func (s *stream) restarts() bool { return s.rule == restarts || s.rule == restartsList }

func (s *stream) attempt(next call) error {
	ctx, c := s.pool.newCall(s.caller, next)
	ctx, cancel := context.WithCancelCause(ctx)
	if s.rule != stays {
		c.abandon = cancel
	}
	finish := func(error) {
		s.pool.finish(c, context.Canceled) // the deadline of a stream says nothing about its endpoint
		cancel(nil)
	}
	inner, err := s.open(ctx, finish)
	if err != nil {
		finish(err)
		return causeOf(ctx, err)
	}
	s.ClientStream, s.ctx, s.call = inner, ctx, c
	return nil
}

func (s *stream) SendMsg(m any) error {
	if s.restarts() {
		s.request = m
	}
	s.pool.mu.Lock()
	if s.call.waiting.IsZero() {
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
		if s.resumes() && errors.Is(err, ErrLearner) && s.leaveLearner() {
			return status.Error(codes.Unavailable, fault.LearnerUnsupported.Text) // callers resume after this code
		}
		if err = s.restart(causeOf(s.ctx, err)); err != nil {
			return err
		}
	}
	s.request = nil

	p, c := s.pool, s.call
	p.mu.Lock()
	defer p.mu.Unlock()
	c.waiting, c.needsNoLeader = time.Time{}, s.rule == restartsList
	if c.endpoint != nil {
		c.endpoint.heard = time.Now()
		p.mu.learners = learnerSeries{}
	}
	return nil
}

// restart sends the request again after an error, or returns the error that ends the stream.
func (s *stream) restart(cause error) error {
	if s.request == nil {
		return cause
	}
	failed := s.pool.finish(s.call, context.Canceled)
	mayMove, hasNext := s.pool.prospects(s.call)
	f := facts{ending: endingOf(cause), repeatable: true, hasNext: hasNext, canceled: s.caller.Err() != nil}
	if failed == nil || !mayMove || decide(f) != move {
		return cause
	}
	if err := s.attempt(call{conn: s.call.conn, tried: append(s.call.tried, failed)}); err != nil {
		return err
	}
	if err := s.ClientStream.SendMsg(s.request); err != nil && err != io.EOF { // io.EOF: RecvMsg returns the reason
		return err
	}
	return s.CloseSend()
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
	c.endpoint.probed.state = failing
	series, now := &p.mu.learners, time.Now()
	if now.Sub(series.last) > 4*pauseMax { // no caller has been retrying
		series.first = now
	}
	series.last = now
	return now.Sub(series.first) < p.options.LearnerWait
}
