package tracing

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/testenv/leak"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestMain(m *testing.M) { leak.Main(m) }

const sampled = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

// logBuffer is a log that may be read at any time.
type logBuffer struct {
	sync.Mutex
	bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.Lock()
	defer b.Unlock()
	return b.Buffer.Write(p)
}

func (b *logBuffer) String() string {
	b.Lock()
	defer b.Unlock()
	return b.Buffer.String()
}

func open(t *testing.T, o Options) (*Tracer, *metric.Registry, *logBuffer) {
	t.Helper()
	log := &logBuffer{}
	o.Metrics, o.Logger = new(metric.Registry), slog.New(slog.NewTextHandler(log, nil))
	tracer, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	return tracer, o.Metrics, log
}

func call(t *Tracer, parent string) bool {
	ctx, sampled := t.StartCall(context.Background(), "/etcdserverpb.KV/Put", parent, "")
	EndCall(ctx, nil)
	return sampled
}

func TestStartCall_Samples(t *testing.T) {
	notSampled := strings.TrimSuffix(sampled, "1") + "0"
	for _, c := range []struct {
		perMillion int
		parent     string
		want       bool
	}{
		{0, "", false}, {0, sampled, true}, {0, notSampled, false}, {0, "nonsense", false},
		{1_000_000, "", true}, {1_000_000, notSampled, false}, {1_000_000, "nonsense", true},
	} {
		tracer, _, _ := open(t, Options{Address: "127.0.0.1:1", PerMillion: c.perMillion})
		if got := call(tracer, c.parent); got != c.want {
			t.Errorf("%d of a million, parent %q: sampled is %v", c.perMillion, c.parent, got)
		}
		tracer.Close(0)
	}
	if call(nil, sampled) {
		t.Error("a nil tracer samples")
	}
}

// A collector that does not answer costs spans, but neither time nor memory, and one line of the log.
func TestTracer_CollectorDoesNotAnswer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections and reads nothing
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	t.Setenv("OTEL_BSP_MAX_QUEUE_SIZE", "50")
	tracer, metrics, log := open(t, Options{Address: l.Addr().String()})
	for range 200 {
		call(tracer, sampled)
	}
	if n := metrics.Value("kvorum_trace_spans_dropped_total"); n != 150 {
		t.Errorf("%v spans are lost, want all but the 50 in the queue", n)
	}
	tracer.Close(time.Millisecond)
	wait.For(t, "the end of the queue", func() bool { return metrics.Value("kvorum_trace_spans_dropped_total") == 200 })
	if n := strings.Count(log.String(), "level=WARN"); n != 1 {
		t.Errorf("%d warnings, want one:\n%s", n, log)
	}
}

// received is a collector of one span at a time.
type received struct {
	collector.UnimplementedTraceServiceServer
	services, spans chan string
}

func collect(t *testing.T) (r received, address string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	r = received{services: make(chan string, 1), spans: make(chan string, 1)}
	collector.RegisterTraceServiceServer(server, r)
	go server.Serve(l)
	t.Cleanup(server.Stop)
	return r, l.Addr().String()
}

func (c received) Export(_ context.Context, r *collector.ExportTraceServiceRequest) (*collector.ExportTraceServiceResponse, error) {
	for _, a := range r.ResourceSpans[0].Resource.Attributes {
		if a.Key == "service.name" {
			c.services <- a.Value.GetStringValue()
		}
	}
	c.spans <- r.ResourceSpans[0].ScopeSpans[0].Spans[0].Name
	return &collector.ExportTraceServiceResponse{}, nil
}

// A client cannot make the collector refuse spans, nor fill the memory.
func TestHandler_CleansPaths(t *testing.T) {
	c, address := collect(t)
	tracer, _, _ := open(t, Options{Address: address})
	r := httptest.NewRequest(http.MethodPost, "/v3/%ff"+strings.Repeat("x", 1000), nil)
	r.Header.Set(Parent, sampled)
	tracer.Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if parent := r.Header.Get(Parent); parent == sampled || parent[:35] != sampled[:35] {
			t.Errorf("traceparent is %q: want another span of the same trace", parent)
		}
	})).ServeHTTP(httptest.NewRecorder(), r)
	tracer.Close(time.Minute)
	if got, want := <-c.spans, "POST /v3/?"+strings.Repeat("x", textMax-10); got != want {
		t.Errorf("the span is %q, want %q", got, want)
	}
}

// What the gateway has not sampled, the gRPC call does not sample either.
func TestHandler_PassesDecisionOn(t *testing.T) {
	tracer, _, _ := open(t, Options{Address: "127.0.0.1:1", PerMillion: 1})
	defer tracer.Close(0)
	r := httptest.NewRequest(http.MethodPost, "/v3/kv/put", nil)
	tracer.Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if parent := r.Header.Get(Parent); !strings.HasSuffix(parent, "-00") {
			t.Errorf("traceparent is %q", parent)
		}
	})).ServeHTTP(httptest.NewRecorder(), r)
}

// The variables of OpenTelemetry apply unless an option says otherwise.
func TestNew_ReadsVariables(t *testing.T) {
	c, address := collect(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://"+address)
	t.Setenv("OTEL_SERVICE_NAME", "of the variable")
	for _, o := range []struct{ service, want string }{{DefaultService, "of the variable"}, {"of the flag", "of the flag"}} {
		tracer, metrics, _ := open(t, Options{Address: DefaultAddress, Service: o.service})
		call(tracer, sampled)
		tracer.Close(time.Minute)
		<-c.spans
		if got := <-c.services; got != o.want {
			t.Errorf("service.name is %q, want %q", got, o.want)
		}
		if n := metrics.Value("kvorum_trace_spans_total"); n != 1 {
			t.Errorf("%v spans sent, want 1", n)
		}
	}
}

func TestNew_WrongAttributesAreLogged(t *testing.T) {
	c, address := collect(t)
	t.Setenv("OTEL_RESOURCE_ATTRIBUTES", "a=b,broken")
	tracer, _, log := open(t, Options{Address: address, Service: "service"})
	call(tracer, sampled)
	tracer.Close(time.Minute)
	<-c.spans
	if got := <-c.services; got != "service" {
		t.Errorf("service.name is %q", got)
	}
	if !strings.Contains(log.String(), "OTEL_RESOURCE_ATTRIBUTES") {
		t.Errorf("the log contains %q", log)
	}
}
