// Package tracing sends traces to an OpenTelemetry collector. A write is one trace: the
// spans of the call come from the member that serves it, those of the stages that its
// entry passes from all members. Package latency measures the stages.
//
//	tracing.go  calls, and the stages of entries
//	export.go   the way to the collector, which never delays a call
//
// A nil Tracer traces nothing.
package tracing

import (
	"context"
	"net/http"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	otelcodes "go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/monitoring/latency"
)

// The headers of the W3C that continue the trace of a client.
const (
	Parent = "traceparent"
	State  = "tracestate"
)

// StartCall starts the span of a gRPC call if the call is sampled, and returns ctx with it.
// parent and state are the headers of the client, or "".
func (t *Tracer) StartCall(ctx context.Context, method, parent, state string) (_ context.Context, sampled bool) {
	if t == nil || (parent == "" && t.onlyChildren) {
		return ctx, false
	}
	name := strings.TrimPrefix(method, "/")
	service, short, _ := strings.Cut(name, "/")
	traced := t.start(ctx, name, parent, state,
		attribute.String("rpc.system", "grpc"), attribute.String("rpc.service", service), attribute.String("rpc.method", short))
	if !trace.SpanFromContext(traced).IsRecording() {
		return ctx, false
	}
	return traced, true
}

// stateMax is the size that a tracestate may have by the W3C's recommendation. A longer one is
// ignored, because spans wait in memory.
const stateMax = 512

// start returns ctx with a span, which records nothing if the call is not sampled.
func (t *Tracer) start(ctx context.Context, name, parent, state string, attributes ...attribute.KeyValue) context.Context {
	if len(state) > stateMax {
		state = ""
	}
	from := propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{Parent: parent, State: state})
	traced, _ := t.tracer.Start(from, name, trace.WithSpanKind(trace.SpanKindServer), trace.WithAttributes(attributes...))
	return traced
}

// EndCall ends the span that StartCall has started, if there is one.
func EndCall(ctx context.Context, err error) {
	span := trace.SpanFromContext(ctx)
	if !span.IsRecording() {
		return
	}
	s := status.Convert(err)
	span.SetAttributes(attribute.Int("rpc.grpc.status_code", int(s.Code())))
	switch s.Code() {
	case codes.Unknown, codes.DeadlineExceeded, codes.Unimplemented, codes.Internal, codes.Unavailable, codes.DataLoss:
		span.SetStatus(otelcodes.Error, clean(s.Message())) // the others are errors of the client
	}
	span.End()
}

// ID returns the id of the trace of ctx, or "" if it is not sampled.
func ID(ctx context.Context) string {
	if s := trace.SpanContextFromContext(ctx); s.IsSampled() {
		return s.TraceID().String()
	}
	return ""
}

// Headers returns the headers with which another server continues the trace of ctx. There
// are none if it is not sampled.
func Headers(ctx context.Context) map[string]string {
	if !trace.SpanContextFromContext(ctx).IsSampled() {
		return nil
	}
	headers := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, headers)
	return headers
}

// textMax is the length at which texts from outside are cut, because spans wait in memory. The
// paths of the JSON gateway are shorter.
const textMax = 128

// clean returns text as a valid string of protobuf. One that is not would make the collector
// refuse all spans that are sent with it.
func clean(text string) string { return strings.ToValidUTF8(text[:min(len(text), textMax)], "?") }

// Handler returns h with a span around each request that is sampled. The request that h
// receives has headers that continue the trace, or say that it is not sampled.
func (t *Tracer) Handler(h http.Handler) http.Handler {
	if t == nil {
		return h
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if parent := r.Header.Get(Parent); parent != "" || !t.onlyChildren {
			ctx := t.start(r.Context(), clean(r.Method+" "+r.URL.Path), parent, r.Header.Get(State))
			defer trace.SpanFromContext(ctx).End()
			r = r.Clone(ctx)
			propagation.TraceContext{}.Inject(ctx, propagation.HeaderCarrier(r.Header))
		}
		h.ServeHTTP(w, r)
	})
}

// spanBytes is the size of an encoded span: the ids of the trace and of the span.
const spanBytes = 16 + 8

// EncodeSpan returns the span of ctx for other members, or nil if it is not sampled.
func EncodeSpan(ctx context.Context) []byte {
	s := trace.SpanContextFromContext(ctx)
	if !s.IsSampled() {
		return nil
	}
	id, span := s.TraceID(), s.SpanID()
	return append(id[:], span[:]...)
}

func decodeSpan(b []byte) (trace.SpanContext, bool) {
	if len(b) != spanBytes {
		return trace.SpanContext{}, false
	}
	s := trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID(b[:16]), SpanID: trace.SpanID(b[16:]), TraceFlags: trace.FlagsSampled, Remote: true,
	})
	return s, s.IsValid()
}

// Applied adds the stages that an entry has passed on this member to the span of a write
// in it, which EncodeSpan has encoded on any member.
func (t *Tracer) Applied(span []byte, index uint64, e *latency.Entry, times *latency.Recorder) {
	parent, ok := decodeSpan(span)
	if t == nil || !ok {
		return
	}
	ctx := trace.ContextWithRemoteSpanContext(context.Background(), parent)
	for s := range latency.Answer {
		begin, end, known := e.Stage(s)
		if !known {
			continue
		}
		_, stage := t.tracer.Start(ctx, s.String(), trace.WithTimestamp(times.Time(begin)), trace.WithAttributes(attribute.Int64("kvorum.entry", int64(index))))
		stage.End(trace.WithTimestamp(times.Time(end)))
	}
}
