package rpc

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// A call is its own context. The packages of gRPC look for values under unexported keys, and each
// value would need another context around the call. Instead, findKeys finds out which keys they use.
//
// A program that embeds servers chooses its own version of grpc-go. If that one stores values in
// another way, findKeys notices it, and Value builds the contexts that gRPC has functions for.
type grpcKeys struct{ stream, metadata, peer any }

var keys atomic.Pointer[grpcKeys] // nil if findKeys failed

func init() { keys.Store(findKeys()) }

// callKey is the key under which this package finds the call of a context.
type callKey struct{}

// probe is a context that returns value for each key, and records the last one.
type probe struct {
	context.Context
	key, value any
}

func (p *probe) Value(key any) any {
	p.key = key
	return p.value
}

// findKeys returns nil unless the packages of gRPC find each of the values that Value returns for its key.
func findKeys() (found *grpcKeys) {
	defer func() {
		if recover() != nil {
			found = nil
		}
	}()
	keyOf := func(value any, find func(context.Context) bool) any {
		p := &probe{Context: context.Background(), value: value}
		if !find(p) {
			return nil
		}
		return p.key
	}
	stream, from := new(transportStream), new(peer.Peer)
	k := grpcKeys{
		stream: keyOf(stream, func(ctx context.Context) bool { return grpc.ServerTransportStreamFromContext(ctx) == stream }),
		metadata: keyOf(metadata.MD{"a": {"b"}}, func(ctx context.Context) bool {
			md, _ := metadata.FromIncomingContext(ctx)
			return len(md["a"]) == 1 && len(metadata.ValueFromIncomingContext(ctx, "a")) == 1
		}),
		peer: keyOf(from, func(ctx context.Context) bool {
			p, _ := peer.FromContext(ctx)
			return p == from
		}),
	}
	if k.stream == nil || k.metadata == nil || k.peer == nil {
		return nil
	}
	return &k
}

// ending is the part of a call's context that changes. It allocates nothing unless the
// handler waits for the end of the call.
type ending struct {
	sync.Mutex
	err   error
	done  chan struct{} // nil until it is needed
	timer *time.Timer   // nil until something waits for the deadline
	after map[*func()]struct{}
}

func (e *ending) ended() bool {
	e.Lock()
	defer e.Unlock()
	return e.err != nil
}

var closedChannel = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// Deadline returns the deadline that the client has set.
func (s *stream) Deadline() (time.Time, bool) { return s.deadline, !s.deadline.IsZero() }

// Done is closed when the call was answered or canceled, or its deadline has passed.
func (s *stream) Done() <-chan struct{} {
	e := &s.ending
	e.Lock()
	defer e.Unlock()
	if e.done == nil {
		if e.err != nil {
			e.done = closedChannel
		} else {
			e.done = make(chan struct{})
			s.watchDeadline()
		}
	}
	return e.done
}

// Err returns why Done is closed.
func (s *stream) Err() error {
	e := &s.ending
	e.Lock()
	defer e.Unlock()
	if e.err == nil && !s.deadline.IsZero() && !time.Now().Before(s.deadline) {
		e.end(context.DeadlineExceeded) // before the timer, which still has to wake the handler
	}
	return e.err
}

// Value returns what the packages of gRPC look for, and the call itself for callKey.
func (s *stream) Value(key any) any {
	if key == (callKey{}) {
		return (*transportStream)(s)
	}
	k := keys.Load()
	if k == nil {
		ctx := grpc.NewContextWithServerTransportStream(context.Background(), (*transportStream)(s))
		return peer.NewContext(metadata.NewIncomingContext(ctx, s.metadata()), &s.c.peer).Value(key)
	}
	switch key {
	case k.stream:
		return (*transportStream)(s)
	case k.metadata:
		return s.metadata()
	case k.peer:
		return &s.c.peer
	}
	return nil
}

// metadata returns the header fields of the call. The caller must not change them.
func (s *stream) metadata() metadata.MD {
	if s.requestID == "" && s.position == "" {
		return s.head.md
	}
	if md := s.withID.Load(); md != nil {
		return *md
	}
	md := maps.Clone(s.head.md)
	for _, name := range [...]string{requestid.Header, extension.PositionHeader} {
		if value := s.ownHeader(name); value != "" {
			md[name] = append([]string{value}, md[name]...)
		}
	}
	s.withID.Store(&md)
	return md
}

// ownHeader returns the value of a header field that the call does not share with others in its head, or "".
func (s *stream) ownHeader(name string) string {
	switch name {
	case requestid.Header:
		return s.requestID
	case extension.PositionHeader:
		return s.position
	}
	return ""
}

// Header returns the first value of a header field of the call. name is in lower case.
// It copies the metadata, once for each call, only if ctx is derived from the context of a call with a request ID.
func Header(ctx context.Context, name string) (value string, said bool) {
	if s, ok := ctx.(*stream); ok && s.ownHeader(name) != "" {
		return s.ownHeader(name), true
	}
	if values := headerValues(ctx, name); len(values) > 0 {
		return values[0], true
	}
	return "", false
}

// LastHeader returns the last value of a header field to which proxies append, or "".
// It copies the metadata, once for each call, only if ctx is derived from the context of a call with a request ID.
func LastHeader(ctx context.Context, name string) string {
	values := headerValues(ctx, name)
	if len(values) == 0 {
		return ""
	}
	return values[len(values)-1]
}

// headerValues returns the values of a header field other than those of ownHeader. The caller must not change them.
func headerValues(ctx context.Context, name string) []string {
	if s, ok := ctx.(*stream); ok {
		return s.head.md[name]
	}
	if k := keys.Load(); k != nil {
		md, _ := ctx.Value(k.metadata).(metadata.MD)
		return md[name]
	}
	return metadata.ValueFromIncomingContext(ctx, name)
}

// Keep keeps a value with a call for the next run of its Handler, after this one has
// returned Block.
func Keep(ctx context.Context, value any) {
	if s, ok := ctx.(*stream); ok {
		s.kept = value
	}
}

// Kept returns the value that Keep was last called with, or nil.
func Kept(ctx context.Context) any {
	if s, ok := ctx.(*stream); ok {
		return s.kept
	}
	return nil
}

// AfterFunc calls f in its own goroutine when the call ends. Package context uses it
// for derived contexts.
func (s *stream) AfterFunc(f func()) (stop func() bool) {
	e := &s.ending
	e.Lock()
	defer e.Unlock()
	if e.err != nil {
		go f()
		return func() bool { return false }
	}
	if e.after == nil {
		e.after = map[*func()]struct{}{}
		s.watchDeadline()
	}
	key := &f
	e.after[key] = struct{}{}
	return func() bool {
		e.Lock()
		defer e.Unlock()
		_, waiting := e.after[key]
		delete(e.after, key)
		return waiting
	}
}

// watchDeadline starts the timer of the deadline. ending is locked.
func (s *stream) watchDeadline() {
	if s.ending.timer == nil && !s.deadline.IsZero() {
		s.ending.timer = time.AfterFunc(time.Until(s.deadline), s.expire)
	}
}

func (s *stream) expire() {
	s.cancel(context.DeadlineExceeded)
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	s.wake()
}

// cancel ends the context, unless it has ended already.
func (s *stream) cancel(err error) {
	e := &s.ending
	e.Lock()
	defer e.Unlock()
	if e.timer != nil {
		e.timer.Stop()
	}
	if e.err == nil {
		e.end(err)
	}
}

func (e *ending) end(err error) {
	e.err = err
	if e.done != nil {
		close(e.done)
	}
	for f := range e.after {
		go (*f)()
	}
	e.after = nil
}
