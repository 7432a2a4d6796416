package gate

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/monitoring/tracing"
	"github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/server/api/record"
	"github.com/kvorum/kvorum/internal/server/api/usage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Calls admits and counts the calls of all services, turns errors into statuses, and
// logs slow calls.
type Calls struct {
	// Immutable after NewCalls.
	gate     *Gate
	metrics  callMetrics
	tracer   *tracing.Tracer // nil: off
	log      *slog.Logger
	versions *versions

	refusals health.RefusalLog
}

// NewCalls returns the Calls of a gate. With durations, there is a histogram for each method.
func NewCalls(gate *Gate, durations bool, tracer *tracing.Tracer, log *slog.Logger) *Calls {
	m := newCallMetrics(gate.metrics, durations)
	return &Calls{gate: gate, metrics: m, tracer: tracer, log: log, versions: newVersions(m.clients)}
}

// Method is a method of a service. All its calls begin with Begin and end with End.
type Method struct {
	calls *Calls

	name                    string // as on the wire: /service/method
	started, received, sent *metric.Counter
	handled                 [codes.Unauthenticated + 1]*metric.Counter
	seconds                 *metric.Histogram
	waits                   bool // the method waits for other clients, so its duration says nothing about the member
	diagnostic              bool // it describes the member rather than its data
	rule
}

// Method returns a unary method.
func (c *Calls) Method(service, name string) *Method { return c.newMethod(service, name, "unary") }

// newMethod creates all series of a method at zero: an alert on the rate of a series
// misses the first error if the series appears with it.
func (c *Calls) newMethod(service, name, kind string) *Method {
	m := &Method{
		calls:    c,
		name:     "/" + service + "/" + name,
		started:  c.metrics.started.With(name, service, kind),
		received: c.metrics.received.With(name, service, kind),
		sent:     c.metrics.sent.With(name, service, kind),
		seconds:  c.metrics.seconds.With(name, service, kind),
	}
	m.rule, m.diagnostic = ruleOf(m.name), diagnostic[m.name]
	switch m.name {
	case lockpb.Lock_Lock_FullMethodName, electionpb.Election_Campaign_FullMethodName, queuepb.Queues_Take_FullMethodName:
		m.waits = true
	}
	if m.waits || m.name == heartbeatpb.Heartbeats_Send_FullMethodName { // heartbeats are delayed to form batches
		m.seconds = nil // its series stays empty: etcd's alert on latency covers all unary methods
	}
	for code := range m.handled {
		m.handled[code] = c.metrics.handled.With(codes.Code(code).String(), name, service, kind)
	}
	return m
}

func ruleOf(method string) rule {
	r, ok := methods[method]
	if !ok {
		panic("gate: " + method + " has no row in methods")
	}
	return r
}

// Route is what the gate has to know of a route of the HTTP API.
type Route struct {
	Pattern    string                   // in the syntax of http.ServeMux
	Right      func(state.Access) error // checks the right that every request needs; nil: none
	Reads      bool                     // its requests change nothing
	Diagnostic bool                     // it describes the member rather than its data
}

// Route returns the method of a route. It is not among the metrics, which are those of gRPC.
func (c *Calls) Route(r Route) *Method {
	return &Method{calls: c, name: r.Pattern, diagnostic: r.Diagnostic, rule: rule{right: r.Right, reads: r.Reads}}
}

// Trace starts the span of a call if the call is sampled, and returns ctx with it. The first
// run of an rpc.Handler decides for both.
func (m *Method) Trace(ctx context.Context) (_ context.Context, sampled bool) {
	if m.calls.tracer == nil {
		return ctx, false
	}
	if traced, ok := rpc.Kept(ctx).(context.Context); ok {
		return traced, traced != ctx
	}
	parent, _ := rpc.Header(ctx, tracing.Parent)
	state, _ := rpc.Header(ctx, tracing.State)
	traced, sampled := m.calls.tracer.StartCall(ctx, m.name, parent, state)
	rpc.Keep(ctx, traced)
	return traced, sampled
}

// Begin counts a unary call, and returns an error unless this member may serve it. It
// blocks only while the gate is Recovering, or if its rule requires more than the rights
// on keys.
func (m *Method) Begin(ctx context.Context, request any) error { return m.begin(ctx, request, false) }

// BeginOrHandBack is Begin for a gRPC call that may block.
func (m *Method) BeginOrHandBack(ctx context.Context, request any) error {
	return m.begin(ctx, request, true)
}

func (m *Method) begin(ctx context.Context, request any, mayHandBack bool) error {
	m.started.Inc()
	m.received.Inc()
	if err := m.calls.versions.count(ctx, false); err != nil {
		return err
	}
	if mayHandBack {
		if err := m.calls.gate.HandBack.serveOrHandBack(ctx, m, request); err != nil {
			return err
		}
	}
	if err := m.calls.gate.Admission.AwaitRecovery(ctx, m.diagnostic); err != nil {
		return err
	}
	if mayHandBack && m.name != healthpb.Health_Check_FullMethodName { // a check is how clients find a member with a leader
		m.calls.gate.Admission.awaitElection(ctx)
	}
	if err := m.checkCopied(request); err != nil {
		return err
	}
	if err := m.calls.gate.Admission.checkSuperseded(ctx, request); err != nil {
		return err
	}
	if err := m.calls.gate.Admission.enterUnary(ctx, request); err != nil || m.right == nil {
		return err
	}
	return m.calls.gate.Auth.Allow(ctx, m.right)
}

// Messages are the request of a call and its response, for the logs.
type Messages struct {
	Request, Response           any // the response may be missing
	RequestBytes, ResponseBytes int
	User                        string // "": unknown
}

// End counts the outcome and the cost of a unary call, and returns its error as a status. It calls
// messages only if the call is logged.
func (m *Method) End(ctx context.Context, began time.Time, err error, cost usage.Call, messages func() Messages) error {
	took := time.Since(began)
	if m.waits {
		cost.End(0, err == nil)
	} else {
		cost.End(took, err == nil)
	}
	if m.calls.gate.Audit.Records(m.reads, err) {
		call := messages()
		m.calls.gate.Audit.recordCall(ctx, m, began, took, call.User, call.Request, call.Response, err)
	}
	if err != nil {
		err = StatusOf(m.calls.gate.HandBack.ifRemoved(ctx, m, func() any { return messages().Request }, err))
	}
	m.finish(ctx, took, err)
	if err == nil {
		m.sent.Inc()
	}
	if took > m.calls.gate.Requests().SlowRequest && m.logsSlowCalls() {
		m.logSlow(ctx, began, took, messages())
	}
	return err
}

func (m *Method) finish(ctx context.Context, took time.Duration, err error) {
	if m.calls.tracer != nil {
		tracing.EndCall(ctx, err)
	}
	code := status.Code(err)
	if int(code) >= len(m.handled) {
		code = codes.Unknown
	}
	m.handled[code].Inc()
	m.seconds.Observe(took.Seconds())
}

// logsSlowCalls excludes health checks and heartbeats too. In an outage, one from each client may wait for a leader.
func (m *Method) logsSlowCalls() bool {
	return !m.waits && m.name != healthpb.Health_Check_FullMethodName && m.name != heartbeatpb.Heartbeats_Send_FullMethodName
}

// logSlow logs a slow call with the sizes of values, but never with values, which
// may be secret.
func (m *Method) logSlow(ctx context.Context, began time.Time, took time.Duration, call Messages) {
	from := ""
	if p, ok := peer.FromContext(ctx); ok {
		from = p.Addr.String()
	}
	attributes := []slog.Attr{
		slog.Time("start time", began),
		slog.Duration("time spent", took),
		slog.String("remote", from),
		slog.String("response type", m.name),
		slog.Int("request size", call.RequestBytes),
		slog.Int("response size", call.ResponseBytes),
		slog.String("request content", record.Describe(call.Request)),
	}
	if user := m.calls.gate.Clients.Of(ctx).User; user != "" {
		attributes = append(attributes, slog.String("user", user))
	}
	if id := tracing.ID(ctx); id != "" {
		attributes = append(attributes, slog.String("trace", id))
	}
	m.calls.log.LogAttrs(ctx, slog.LevelWarn, "request stats", attributes...)
}

// Wrap returns desc with Begin and End around the handler of each method. This way
// a server needs no interceptors, and cannot be set up without them.
func (c *Calls) Wrap(desc *grpc.ServiceDesc) *grpc.ServiceDesc {
	wrapped := *desc
	wrapped.Methods = make([]grpc.MethodDesc, len(desc.Methods))
	for i, d := range desc.Methods {
		m, inner := c.Method(desc.ServiceName, d.MethodName), d.Handler
		d.Handler = func(srv any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			return inner(srv, ctx, decode, m.intercept)
		}
		wrapped.Methods[i] = d
	}
	wrapped.Streams = make([]grpc.StreamDesc, len(desc.Streams))
	for i, d := range desc.Streams {
		kind := "bidi_stream"
		switch {
		case !d.ClientStreams:
			kind = "server_stream"
		case !d.ServerStreams:
			kind = "client_stream"
		}
		d.Handler = c.newMethod(desc.ServiceName, d.StreamName, kind).stream(d.Handler)
		wrapped.Streams[i] = d
	}
	return &wrapped
}

func (m *Method) intercept(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (response any, err error) {
	began, client := time.Now(), m.calls.gate.Clients.Of(ctx)
	ctx, _ = m.Trace(ctx)
	ctx = m.calls.gate.Audit.WithNotes(ctx)
	if err = m.BeginOrHandBack(ctx, request); err == nil {
		response, err = m.handleGuarded(ctx, request, handle)
	}
	m.calls.gate.Clients.countLease(client, response)
	cost := usage.Call{Meter: m.calls.gate.Clients.Meter(client, KeyOf(request)), Received: size(request), Sent: size(response)}
	err = m.End(ctx, began, err, cost, func() Messages {
		return Messages{Request: request, Response: response, RequestBytes: cost.Received, ResponseBytes: cost.Sent}
	})
	if err != nil {
		return nil, err
	}
	return response, nil
}

func size(message any) int {
	switch m := message.(type) {
	case *rpc.Messages:
		return m.Bytes()
	case *rpc.LargeMessage:
		return m.Size
	case proto.Message:
		if m.ProtoReflect().IsValid() {
			return proto.Size(m)
		}
	}
	return 0
}

// stream returns a handler that does for a stream what Begin and End do for a unary
// call.
func (m *Method) stream(inner grpc.StreamHandler) grpc.StreamHandler {
	return func(srv any, stream grpc.ServerStream) error {
		began := time.Now()
		m.started.Inc()
		n := &notes{method: m}
		ctx, _ := m.Trace(stream.Context())
		ctx = context.WithValue(ctx, notesKey{}, n)
		err := m.serveStream(ctx, inner, srv, stream, n)
		m.calls.gate.Audit.recordStream(ctx, n, began, err)
		err = m.calls.gate.HandBack.ifRemoved(ctx, m, func() any { return nil }, err)
		if m.name == pb.Lease_LeaseKeepAlive_FullMethodName && fault.Of(err) != nil { // other errors come from the client
			m.calls.RenewalFailed(err)
		}
		err = StatusOf(err)
		m.finish(ctx, time.Since(began), err)
		return err
	}
}

func (m *Method) serveStream(ctx context.Context, inner grpc.StreamHandler, srv any, stream grpc.ServerStream, n *notes) error {
	c := m.calls
	if err := c.versions.count(ctx, true); err != nil {
		return err
	}
	if err := c.gate.HandBack.serveOrHandBack(ctx, m, nil); err != nil {
		return err
	}
	if err := c.gate.Admission.AwaitRecovery(ctx, m.diagnostic); err != nil {
		return err
	}
	c.gate.Admission.awaitElection(ctx)
	if err := m.checkCopied(nil); err != nil {
		return err
	}
	defer c.gate.Admission.reconnectIfSuperseded(ctx) // before the client learns of the end, and opens the next stream
	if err := c.gate.Admission.enterStream(ctx, m.name); err != nil {
		return err
	}
	identified := withIdentity(ctx)
	if m.right != nil {
		if err := c.gate.Auth.Allow(identified, m.right); err != nil {
			return err
		}
	}
	ctx, done := c.gate.Admission.leaderless.guard(identified)
	defer done()
	ctx, unguard := c.gate.Open.guardUser(ctx)
	defer unguard()
	s := &counted{ServerStream: stream, ctx: ctx, m: m, n: n}
	client := c.gate.Clients.Of(ctx)
	s.client.Store(client)
	if client.User != "" {
		n.user.Store(&client.User) // the audit log may be enabled after the token has expired
	}
	err := inner(srv, s)
	if cause := fault.Of(context.Cause(ctx)); err != nil && cause != nil {
		return cause
	}
	return err
}

// counted counts the messages of a stream.
type counted struct {
	grpc.ServerStream
	ctx    context.Context
	m      *Method
	n      *notes
	client atomic.Pointer[Client]
	key    []byte // key of a server-streaming call's request; set before anything is sent
}

func (s *counted) Context() context.Context { return s.ctx }

// meter returns the current meter of the stream. An idle stream may outlive its client's entry in the table.
func (s *counted) meter() *usage.Meter {
	clients := s.m.calls.gate.Clients
	if s.client.Load().dropped.Load() {
		s.client.Store(clients.Of(s.ctx))
	}
	return clients.Meter(s.client.Load(), s.key)
}

func (s *counted) SendMsg(msg any) error {
	n, bytes := messages(msg), size(msg)
	err := s.ServerStream.SendMsg(msg)
	if err == nil {
		s.m.sent.Add(n)
		s.meter().Send(bytes)
	}
	return err
}

func (s *counted) RecvMsg(msg any) error {
	err := s.ServerStream.RecvMsg(msg)
	if err == nil {
		s.m.received.Add(messages(msg))
		if _, many := msg.(*rpc.Messages); !many {
			s.n.request, s.key = msg, KeyOf(msg)
		}
		s.meter().Receive(int(messages(msg)), size(msg))
	}
	return err
}

func messages(msg any) uint64 {
	if many, ok := msg.(*rpc.Messages); ok {
		return uint64(many.Len())
	}
	return 1
}

// StatusOf turns the error of a handler into a status. A fault keeps its code and
// text however deeply it is wrapped, since clients match on them.
func StatusOf(err error) error {
	if err == nil {
		return nil
	}
	if f := fault.Of(err); f != nil {
		return status.Error(codes.Code(f.Code), f.Text)
	}
	if _, ok := status.FromError(err); ok {
		return err
	}
	// The end of a context often comes wrapped in the step that it interrupted;
	// clients know only the bare texts.
	for _, bare := range []error{context.DeadlineExceeded, context.Canceled} {
		if errors.Is(err, bare) {
			return status.FromContextError(bare).Err()
		}
	}
	return status.Error(codes.Unknown, err.Error())
}

// versionsMax is how many client versions are counted separately: versions are free
// text from outside, and each one takes a series.
const versionsMax = 64

// versions counts calls by the version that the client's library sends.
type versions struct {
	family *metric.Family[metric.Counter] // immutable

	mu struct {
		sync.RWMutex
		byName map[string]*version
	}
}

type version struct{ unary, stream *metric.Counter }

func newVersions(f *metric.Family[metric.Counter]) *versions {
	c := &versions{family: f}
	c.mu.byName = map[string]*version{}
	return c
}

func (c *versions) count(ctx context.Context, streaming bool) error {
	name, ok := rpc.Header(ctx, "client-api-version")
	if !ok {
		name = "unknown"
	}
	v, err := c.version(name)
	if err != nil {
		return err
	}
	if streaming {
		v.stream.Inc()
	} else {
		v.unary.Inc()
	}
	return nil
}

func (c *versions) version(name string) (*version, error) {
	c.mu.RLock()
	v := c.mu.byName[name]
	c.mu.RUnlock()
	if v != nil {
		return v, nil
	}

	if !utf8.ValidString(name) {
		return nil, fault.InvalidClientAPI
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.mu.byName) >= versionsMax {
		name = "other"
	}
	if v := c.mu.byName[name]; v != nil {
		return v, nil
	}
	v = &version{unary: c.family.With("unary", name), stream: c.family.With("stream", name)}
	c.mu.byName[name] = v
	return v, nil
}
