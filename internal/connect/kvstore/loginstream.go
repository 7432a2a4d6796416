package kvstore

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/system/wake"
)

// loginStream is a stream of a caller with a password.
//
// Only the member that serves a stream can tell whether it accepts the token, and it does so with its first response.
// Until then, the stream keeps the requests. If that response is a rejection, none of them was executed: the stream
// logs in, opens again and repeats them, with up to TokenAttempts tokens in all.
type loginStream struct {
	// Immutable.
	tokenConn
	ctx     context.Context
	desc    *grpc.StreamDesc
	method  string
	options []grpc.CallOption

	// sending orders requests, including those that are repeated. RecvMsg locks it only to open the stream again,
	// because a request may block until responses are received.
	sending wake.LongMutex
	closed  bool // CloseSend was called; protected by sending

	mu struct {
		sync.Mutex
		attempt
		settled  bool  // the stream is not opened again
		requests []any // sent so far, unless settled
	}
}

// attempt is a stream with one token.
type attempt struct {
	stream grpc.ClientStream
	token  string
	cancel context.CancelFunc
	number int // counts from 1
}

func (s *loginStream) open() error {
	token, err := s.tokens.Current(s.ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(s.ctx)
	stream, err := s.conn.NewStream(s.tokens.Attach(ctx, token), s.desc, s.method, s.options...)
	if err != nil {
		cancel()
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.attempt = attempt{stream, token, cancel, s.mu.number + 1}
	return nil
}

func (s *loginStream) current() attempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.attempt
}

func (s *loginStream) SendMsg(m any) error {
	s.sending.Lock()
	defer s.sending.Unlock()
	s.mu.Lock()
	stream, kept := s.mu.stream, !s.mu.settled
	if kept {
		s.mu.requests = append(s.mu.requests, proto.Clone(m.(proto.Message)))
	}
	s.mu.Unlock()
	if err := stream.SendMsg(m); !kept {
		return err
	}
	return nil // after an error, RecvMsg repeats the request or returns why the stream has ended
}

func (s *loginStream) CloseSend() error {
	s.sending.Lock()
	defer s.sending.Unlock()
	s.closed = true
	return s.current().stream.CloseSend()
}

func (s *loginStream) RecvMsg(m any) error {
	a := s.current()
	err := a.stream.RecvMsg(m)
	if attempts := s.attemptsAfter(m, err); attempts > 0 {
		s.tokens.Forget(a.token)
		if !s.isSettled() && a.number < attempts {
			return s.reopen(a, m)
		}
	}
	s.settle()
	if err != nil {
		a.cancel()
	}
	return err
}

// reopen replaces a rejected attempt, and receives the first response of the new one.
func (s *loginStream) reopen(rejected attempt, m any) error {
	if err := s.repeatRequests(rejected); err != nil {
		return err
	}
	proto.Reset(m.(proto.Message))
	return s.RecvMsg(m)
}

func (s *loginStream) repeatRequests(rejected attempt) error {
	// A blocked request holds the lock until its stream ends.
	rejected.cancel()
	s.sending.Lock()
	defer s.sending.Unlock()
	if err := s.open(); err != nil {
		s.settle()
		return err
	}
	s.mu.Lock()
	stream, requests := s.mu.stream, s.mu.requests
	s.mu.Unlock()
	for _, r := range requests {
		_ = stream.SendMsg(r) // RecvMsg returns the cause of an error
	}
	if s.closed {
		return stream.CloseSend()
	}
	return nil
}

func (s *loginStream) isSettled() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.settled
}

// settle stops keeping requests.
func (s *loginStream) settle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.settled, s.mu.requests = true, nil
}

func (s *loginStream) Header() (metadata.MD, error) { return s.current().stream.Header() }
func (s *loginStream) Trailer() metadata.MD         { return s.current().stream.Trailer() }
func (s *loginStream) Context() context.Context     { return s.ctx }

// attemptsAfter returns the number of tokens to try in all if the result of RecvMsg rejects a token, and otherwise 0. A
// watch stream stays open after a rejection, and cancels the watcher with the text of the error.
func (s *loginStream) attemptsAfter(response any, err error) int {
	if r, ok := response.(*pb.WatchResponse); ok && err == nil && r.Canceled {
		err = ParseCancelReason(r.CancelReason).Err()
		if _, own := s.tokens.(ownTokens); own && Is(err, rpctypes.ErrPermissionDenied) {
			return 2 // etcd 3.4 reports an expired token in this way, but a second denial means a missing permission
		}
	}
	if NeedsLogin(err) {
		return TokenAttempts
	}
	return 0
}
