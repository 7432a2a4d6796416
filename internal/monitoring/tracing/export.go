package tracing

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// The defaults of etcd's flags. A variable of OpenTelemetry counts if the option has its
// default.
const (
	DefaultAddress = "localhost:4317"
	DefaultService = "etcd"
)

// Options of a Tracer.
type Options struct {
	Address    string           // the collector's host:port, or an https URL for TLS; default DefaultAddress
	Service    string           // default DefaultService
	Instance   string           // value of the attribute service.instance.id
	PerMillion int              // sampling rate per million calls that no client traces; default 0
	Metrics    *metric.Registry // default: not exported
	Logger     *slog.Logger
}

// Tracer makes spans and sends them to a collector.
type Tracer struct {
	// Immutable after New.
	tracer       trace.Tracer
	queue        *queue
	onlyChildren bool // only calls that a client traces are sampled
}

// New returns a Tracer. It does not wait for the collector. The caller must call Close.
func New(o Options) (*Tracer, error) {
	var to []otlptracegrpc.Option
	explicitAddress := o.Address != "" && o.Address != DefaultAddress
	noVariable := os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT") == "" && os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") == ""
	switch {
	case strings.Contains(o.Address, "://"):
		to = append(to, otlptracegrpc.WithEndpointURL(o.Address))
	case explicitAddress || noVariable:
		to = append(to, otlptracegrpc.WithEndpoint(cmp.Or(o.Address, DefaultAddress)), otlptracegrpc.WithInsecure())
	}
	collector, err := otlptracegrpc.New(context.Background(), to...)
	if err != nil {
		return nil, fmt.Errorf("tracing: %w", err)
	}

	from := []resource.Option{
		resource.WithAttributes(attribute.String("service.name", DefaultService), attribute.String("service.instance.id", o.Instance)),
		resource.WithTelemetrySDK(), resource.WithFromEnv(),
	}
	if o.Service != "" && o.Service != DefaultService {
		from = append(from, resource.WithAttributes(attribute.String("service.name", o.Service)))
	}
	about, err := resource.New(context.Background(), from...)
	if err != nil { // about still contains the valid attributes
		o.Logger.Warn("spans lack attributes: correct OTEL_RESOURCE_ATTRIBUTES", "error", err)
	}

	q := &queue{sender: &sender{SpanExporter: collector, log: o.Logger}}
	q.sender.sent, q.sender.dropped = Counters(o.Metrics)
	q.SpanProcessor = sdk.NewBatchSpanProcessor(q.sender, func(o *sdk.BatchSpanProcessorOptions) { q.max = int64(o.MaxQueueSize) })

	t := &Tracer{queue: q}
	options := []sdk.TracerProviderOption{sdk.WithResource(about), sdk.WithSpanProcessor(q)}
	if o.PerMillion > 0 || os.Getenv("OTEL_TRACES_SAMPLER") == "" {
		options = append(options, sdk.WithSampler(sdk.ParentBased(sdk.TraceIDRatioBased(float64(o.PerMillion)/1e6))))
		t.onlyChildren = o.PerMillion == 0
	}
	t.tracer = sdk.NewTracerProvider(options...).Tracer("github.com/kvorum/kvorum")
	return t, nil
}

// Counters returns the numbers of spans that were sent and lost. A server without a Tracer
// shows them, too.
func Counters(r *metric.Registry) (sent, dropped *metric.Counter) {
	return r.Counter("kvorum_trace_spans_total", "Spans sent to the trace collector."),
		r.Counter("kvorum_trace_spans_dropped_total", "Spans dropped because the trace collector did not accept them.")
}

// Close sends the remaining spans, but takes no longer than timeout.
func (t *Tracer) Close(timeout time.Duration) {
	if t == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_ = t.queue.Shutdown(ctx) // lost spans are counted
	// If ctx has ended, the queue still waits for the collector. This cancels it.
	_ = t.queue.sender.Shutdown(ctx)
}

// queue holds spans until they are sent. If it is full, further ones are lost.
type queue struct {
	sdk.SpanProcessor
	max    int64
	sender *sender
}

func (q *queue) OnEnd(s sdk.ReadOnlySpan) {
	if q.sender.queued.Add(1) > q.max {
		q.sender.queued.Add(-1)
		q.sender.lose(1, "the queue is full")
		return
	}
	q.SpanProcessor.OnEnd(s)
}

// sender sends spans to the collector and counts them. It returns no errors, since the SDK
// would write each of them to the standard error.
type sender struct {
	sdk.SpanExporter
	sent, dropped *metric.Counter
	log           *slog.Logger

	queued  atomic.Int64
	failing atomic.Bool
}

func (e *sender) ExportSpans(ctx context.Context, spans []sdk.ReadOnlySpan) error {
	err := e.SpanExporter.ExportSpans(ctx, spans)
	e.queued.Add(-int64(len(spans)))
	if err != nil {
		e.lose(len(spans), err)
		return nil
	}
	e.sent.Add(uint64(len(spans)))
	if e.failing.CompareAndSwap(true, false) {
		e.log.Info("the trace collector accepts spans again", "lost", e.dropped.Value())
	}
	return nil
}

// lose counts lost spans, and logs the first ones.
func (e *sender) lose(n int, reason any) {
	e.dropped.Add(uint64(n))
	if e.failing.CompareAndSwap(false, true) {
		e.log.Warn("spans are being dropped: check that the collector is running at --distributed-tracing-address", "reason", reason)
	}
}
