package rpc

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// Options configures a Server. The zero value is valid.
type Options struct {
	// HTTP serves the requests that are not gRPC; default: they are refused. Their
	// response writer supports Flush and write deadlines. A stream is reset when its
	// write deadline has passed.
	HTTP http.Handler

	// TLS returns the state of a handshake that a listener has completed; default:
	// connections are in clear text.
	TLS func(net.Conn) (tls.ConnectionState, bool)

	// Requested is called when the first request of a connection has arrived.
	Requested func(net.Conn)

	ReceiveBytesMax      int    // limit per request message, also after decompression; default 4 MiB
	SendBytesMax         int    // limit per response message; default 2 GiB - 1
	ConcurrentStreamsMax uint32 // limit on open calls per connection; default 10,000; math.MaxUint32: no limit
	HeaderBytesMax       uint32 // limit on a request's header list size, as HTTP/2 defines it; default 64 KiB

	// Bytes that a client may send before the server has handled them. If a message is larger
	// than the window of its stream, the window grows as soon as the length is known,
	// within GrantBytesMax.
	StreamWindowBytes     uint32 // default and minimum 65,535
	ConnectionWindowBytes uint32 // default 16 MiB
	GrantBytesMax         int    // limit on window growth per connection; default 64 MiB, at least one message
	// New calls of a connection are refused while more bytes of its responses wait for
	// the client's windows.
	PendingBytesMax int // default 256 MiB, or a quarter of HeldBytesMax if that is more
	// New calls of a connection are refused while more bytes of its requests are
	// incomplete or in progress.
	RequestsBytesMax int // default 128 MiB, or an eighth of HeldBytesMax if that is more
	// Limit for the requests and responses of all connections together; default 1 GiB.
	HeldBytesMax int
	// UrgentMethods are the paths of methods with small messages whose calls count towards these limits as if they
	// had a connection of their own, so that other calls cannot crowd them out. See also extension.UrgentHeader.
	UrgentMethods []string

	Metrics *metric.Registry // default: not exported

	// A client that pings more often without receiving any response in between is
	// disconnected after the third such ping.
	PingIntervalMin   time.Duration // default 5 min; negative: no minimum
	PingWithoutStream bool          // allow the same rate without open calls; default: every 2 h

	KeepaliveInterval time.Duration // idle time after which the client is pinged; default 2 h; negative: never
	KeepaliveTimeout  time.Duration // timeout of a keepalive ping; default 20 s; negative: none

	ConnectionAgeMax   time.Duration // age at which the client must reconnect; default: no limit
	ConnectionAgeGrace time.Duration // time for open calls to finish after ConnectionAgeMax; default: no limit
	ConnectionIdleMax  time.Duration // how long a connection may have no open calls; default: no limit

	HandshakeTimeout time.Duration // time limit for the client to send its settings; default 20 s
	WriteTimeout     time.Duration // time limit for the client to read 64 KiB of pending responses; default 20 s

	UnaryInterceptor  grpc.UnaryServerInterceptor  // default none
	StreamInterceptor grpc.StreamServerInterceptor // default none
}

const forever = time.Duration(math.MaxInt64)

func (o Options) withDefaults() Options {
	setDefault(&o.ReceiveBytesMax, 4<<20)
	setDefault(&o.SendBytesMax, math.MaxInt32)
	setDefault(&o.ConcurrentStreamsMax, 10_000)
	setDefault(&o.HeaderBytesMax, 64<<10)
	o.StreamWindowBytes = min(max(o.StreamWindowBytes, initialWindow), windowMax)
	setDefault(&o.ConnectionWindowBytes, 16<<20)
	o.ConnectionWindowBytes = min(max(o.ConnectionWindowBytes, initialWindow), windowMax)
	setDefault(&o.GrantBytesMax, 64<<20)
	o.GrantBytesMax = max(o.GrantBytesMax, min(o.ReceiveBytesMax, windowMax))
	setDefault(&o.HeldBytesMax, 1<<30)
	setDefault(&o.PendingBytesMax, max(256<<20, o.HeldBytesMax/4))
	setDefault(&o.RequestsBytesMax, max(128<<20, o.HeldBytesMax/8))
	setDefault(&o.PingIntervalMin, 5*time.Minute)
	setDefault(&o.KeepaliveInterval, 2*time.Hour)
	setDefault(&o.KeepaliveTimeout, 20*time.Second)
	for _, d := range []*time.Duration{&o.KeepaliveInterval, &o.KeepaliveTimeout} {
		if *d < 0 {
			*d = forever
		}
	}
	setDefault(&o.ConnectionAgeMax, forever)
	setDefault(&o.ConnectionAgeGrace, forever)
	setDefault(&o.ConnectionIdleMax, forever)
	setDefault(&o.HandshakeTimeout, 20*time.Second)
	setDefault(&o.WriteTimeout, 20*time.Second)
	return o
}

func setDefault[T comparable](v *T, other T) {
	var zero T
	if *v == zero {
		*v = other
	}
}

// Handler serves a unary method from bytes to bytes. in is the request's message,
// which the handler may use until it returns; it appends the response's message to out.
//
// The goroutine that reads the connection calls it with mayBlock false. A handler
// that would block returns Block, and is called again with mayBlock true on a
// goroutine of its own, as it is at once for a compressed request. Then it has to
// return Answer. Interceptors do not see such calls.
type Handler func(ctx context.Context, in, out []byte, mayBlock bool) (response []byte, next Next, err error)

// Next determines how a call continues after its Handler has returned.
type Next int

const (
	Answer Next = iota // the call ends with the response or the error that was returned
	Wait               // the call is in a Batch and ends with it
	Block              // the Handler is called again
)

// method is the handler of a path.
type method struct {
	impl   any
	unary  *grpc.MethodDesc // nil unless the method is unary
	stream *grpc.StreamDesc
	http   http.Handler // nil for gRPC methods
	info   *grpc.StreamServerInfo
	handle Handler // if not nil, serves protobuf requests instead of unary

	request protoreflect.MessageDescriptor // nil if unknown
}

// Server serves the services that were registered with it.
type Server struct {
	// Immutable after New.
	options Options
	workers *workers
	http    *method // serves requests that are not gRPC; nil: none

	// Immutable once Serve was called.
	methods  map[string]*method // by path
	services map[string]grpc.ServiceInfo

	parkAfter time.Duration // shorter in tests

	heads      heads
	diversions diversions
	metrics    metrics

	// Buffers for decompression. The size of the result is not known before, so only
	// these few may grow at the same time.
	decompressBuffers chan *bytes.Buffer

	running sync.WaitGroup // connections, direct calls and Serve

	mu struct {
		sync.Mutex
		serving   bool
		draining  bool
		listeners map[net.Listener]struct{}
		conns     map[*conn]struct{}
		direct    map[*directCall]struct{}
	}
}

// ErrStopped is returned by Serve if the server was stopped before.
var ErrStopped = errors.New("rpc: the server has been stopped")

// New returns a server without services.
func New(o Options) *Server {
	s := &Server{
		options:  o.withDefaults(),
		workers:  newWorkers(),
		http:     httpMethod(o.HTTP),
		methods:  map[string]*method{},
		services: map[string]grpc.ServiceInfo{},

		parkAfter:         parkAfter,
		metrics:           newMetrics(o.Metrics),
		decompressBuffers: make(chan *bytes.Buffer, runtime.GOMAXPROCS(0)),
	}
	for range cap(s.decompressBuffers) {
		s.decompressBuffers <- new(bytes.Buffer)
	}
	s.mu.listeners = map[net.Listener]struct{}{}
	s.mu.conns = map[*conn]struct{}{}
	s.mu.direct = map[*directCall]struct{}{}
	return s
}

// RegisterService registers impl for the methods of desc. It panics if impl does not
// implement them, if the service is registered already, and after Serve.
func (s *Server) RegisterService(desc *grpc.ServiceDesc, impl any) {
	must(!s.serving(), "services are registered before Serve")
	_, known := s.services[desc.ServiceName]
	must(!known, "service %s is registered once", desc.ServiceName)
	if impl != nil && desc.HandlerType != nil {
		want := reflect.TypeOf(desc.HandlerType).Elem()
		must(reflect.TypeOf(impl).Implements(want), "%T implements %v", impl, want)
	}

	info := grpc.ServiceInfo{Metadata: desc.Metadata}
	for i := range desc.Methods {
		d := &desc.Methods[i]
		s.methods["/"+desc.ServiceName+"/"+d.MethodName] = &method{impl: impl, unary: d, request: requestType(desc.ServiceName, d.MethodName)}
		info.Methods = append(info.Methods, grpc.MethodInfo{Name: d.MethodName})
	}
	for i := range desc.Streams {
		d := &desc.Streams[i]
		path := "/" + desc.ServiceName + "/" + d.StreamName
		s.methods[path] = &method{impl: impl, stream: d, request: requestType(desc.ServiceName, d.StreamName), info: &grpc.StreamServerInfo{
			FullMethod: path, IsClientStream: d.ClientStreams, IsServerStream: d.ServerStreams,
		}}
		info.Methods = append(info.Methods, grpc.MethodInfo{
			Name: d.StreamName, IsClientStream: d.ClientStreams, IsServerStream: d.ServerStreams,
		})
	}
	s.services[desc.ServiceName] = info
}

// Handle makes h serve the unary method at path, which must be registered.
// Requests that are not encoded as protobuf are left to the registered handler.
func (s *Server) Handle(path string, h Handler) {
	must(!s.serving(), "methods are registered before Serve")
	m := s.methods[path]
	must(m != nil && m.unary != nil, "%s is a registered unary method", path)
	m.handle = h
}

// GetServiceInfo returns the registered services, for gRPC reflection.
func (s *Server) GetServiceInfo() map[string]grpc.ServiceInfo {
	all := make(map[string]grpc.ServiceInfo, len(s.services))
	for name, info := range s.services {
		all[name] = info
	}
	return all
}

func (s *Server) serving() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.serving
}

// lookup returns the method at path, or the status of the refusal.
func (s *Server) lookup(path string) (*method, *status.Status) {
	if m := s.methods[path]; m != nil {
		return m, nil
	}
	name, found := strings.CutPrefix(path, "/")
	service, unknown, hasMethod := strings.CutLast(name, "/")
	if !found || !hasMethod {
		return nil, status.Newf(codes.Unimplemented, "malformed method name: %q", path)
	}
	if _, ok := s.services[service]; !ok {
		return nil, status.Newf(codes.Unimplemented, "unknown service %v", service)
	}
	return nil, status.Newf(codes.Unimplemented, "unknown method %v for service %v", unknown, service)
}

// Serve accepts connections from l until l fails or the server is stopped, which closes
// l and makes Serve return nil. It may be called for several listeners.
func (s *Server) Serve(l net.Listener) error {
	s.mu.Lock()
	s.mu.serving = true
	if s.mu.draining {
		s.mu.Unlock()
		l.Close()
		return ErrStopped
	}
	s.mu.listeners[l] = struct{}{}
	s.running.Add(1)
	s.mu.Unlock()
	defer s.running.Done()

	for {
		nc, err := l.Accept()
		if err != nil {
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.mu.listeners, l)
			if s.mu.draining {
				return nil
			}
			l.Close()
			return fmt.Errorf("rpc: accept: %w", err)
		}
		c := newConn(s, nc)
		if !s.add(c) {
			nc.Close()
			continue
		}
		go c.serve()
	}
}

func (s *Server) add(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.draining {
		return false
	}
	s.mu.conns[c] = struct{}{}
	s.running.Add(1)
	return true
}

func (s *Server) remove(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.conns, c)
}

// GracefulStop accepts no new calls and returns when all open ones have ended. Stop may be
// called meanwhile.
func (s *Server) GracefulStop() { s.stop(func(c *conn) { c.shutdown("graceful_stop") }) }

// HasCall reports whether an open call matches. responding means that its response has begun. matches must not block.
func (s *Server) HasCall(matches func(method string, responding bool) bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for call := range s.mu.direct {
		if call.Err() == nil && matches(call.path, false) {
			return true
		}
	}
	for c := range s.mu.conns {
		if c.hasCall(matches) {
			return true
		}
	}
	return false
}

func (c *conn) hasCall(matches func(method string, responding bool) bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, calls := range []map[uint32]*stream{c.calls, c.carried()} {
		for _, call := range calls {
			if !call.isCarrier() && matches(call.path, call.headerSent) {
				return true
			}
		}
	}
	return false
}

// Stop cancels all calls, closes all connections, and waits for the handlers.
func (s *Server) Stop() {
	s.abortDirect()
	s.stop(func(c *conn) { c.abort() })
}

func (s *Server) stop(end func(*conn)) {
	s.mu.Lock()
	s.mu.serving, s.mu.draining = true, true
	for l := range s.mu.listeners {
		l.Close()
	}
	for c := range s.mu.conns {
		end(c)
	}
	s.mu.Unlock()
	s.running.Wait()
	s.workers.close()
}

// must panics if the program violates a rule of this package.
func must(kept bool, promise string, args ...any) {
	if !kept {
		panic("rpc: " + fmt.Sprintf(promise, args...))
	}
}
