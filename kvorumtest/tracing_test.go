package kvorumtest_test

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	otlp "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/monitoring/tracing"
	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/testenv/proxytest"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// spanCollector receives spans as any OpenTelemetry collector does.
type spanCollector struct {
	collector.UnimplementedTraceServiceServer
	address string

	mu struct {
		sync.Mutex
		spans []span
	}
}

type span struct {
	member string
	*otlp.Span
}

func startCollector(t *testing.T) *spanCollector {
	t.Helper()
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "20") // milliseconds until spans are sent
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c, server := &spanCollector{address: l.Addr().String()}, grpc.NewServer()
	collector.RegisterTraceServiceServer(server, c)
	go server.Serve(l)
	t.Cleanup(server.Stop)
	return c
}

func (c *spanCollector) Export(_ context.Context, r *collector.ExportTraceServiceRequest) (*collector.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, resource := range r.ResourceSpans {
		member := ""
		for _, a := range resource.Resource.Attributes {
			if a.Key == "service.instance.id" {
				member = a.Value.GetStringValue()
			}
		}
		for _, scope := range resource.ScopeSpans {
			for _, s := range scope.Spans {
				c.mu.spans = append(c.mu.spans, span{member, s})
			}
		}
	}
	return &collector.ExportTraceServiceResponse{}, nil
}

// trace returns the spans of a trace, each as "member: parent > name", sorted. A parent that
// is missing is shown by its id.
func (c *spanCollector) trace(id string) (all []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	names := map[string]string{}
	for _, s := range c.mu.spans {
		names[string(s.SpanId)] = s.Name
	}
	for _, s := range c.mu.spans {
		if hex.EncodeToString(s.TraceId) != id {
			continue
		}
		parent := names[string(s.ParentSpanId)]
		if parent == "" {
			parent = hex.EncodeToString(s.ParentSpanId)
		}
		all = append(all, fmt.Sprintf("%s: %s > %s", s.member, parent, s.Name))
	}
	slices.Sort(all)
	return all
}

const (
	traceID  = "4bf92f3577b34da6a3ce929d0e0e4736"
	clientID = "00f067aa0ba902b7"
)

func putJSON(t *testing.T, url string) {
	t.Helper()
	r, err := http.NewRequest(http.MethodPost, url+"/v3/kv/put", strings.NewReader(`{"key": "a2V5", "value": "dmFsdWU="}`))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("traceparent", "00-"+traceID+"-"+clientID+"-01")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatal(response.Status)
	}
}

// A put through the JSON gateway of a follower is one trace, which continues that of the client
// and has spans of all members.
func TestTracing_OnePutIsOneTrace(t *testing.T) {
	spans := startCollector(t)
	c := kvorumtest.Start(t, 3, "--enable-distributed-tracing", "--distributed-tracing-address="+spans.address)
	follower := (c.Leader() + 1) % 3
	// A new cluster has a format without traces until all members have responded. Roles need a later format too.
	wait.For(t, "a write that is not traced", func() bool {
		_, err := c.Server(follower).Client().RoleAdd(t.Context(), "other")
		return err == nil || errors.Is(err, rpctypes.ErrRoleAlreadyExist)
	})
	putJSON(t, c.Endpoints()[follower])

	const call = "etcdserverpb.KV/Put"
	var want []string
	for i := range 3 {
		member := fmt.Sprintf("m%d", i)
		for _, stage := range []string{"queue", "replicate", "sync", "quorum", "apply_wait", "apply"} {
			if i == follower || stage != "queue" && stage != "replicate" {
				want = append(want, member+": "+call+" > "+stage)
			}
		}
		if i == follower {
			want = append(want, member+": "+clientID+" > POST /v3/kv/put", member+": POST /v3/kv/put > "+call)
		}
	}
	slices.Sort(want)
	var got []string
	wait.For(t, "the spans of all members", func() bool { got = spans.trace(traceID); return len(got) >= len(want) })
	if !slices.Equal(got, want) {
		t.Errorf("spans:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	spans.mu.Lock()
	defer spans.mu.Unlock()
	if len(spans.mu.spans) != len(want) {
		t.Errorf("%d spans, want only the %d of the put that a client traces", len(spans.mu.spans), len(want))
	}
}

// A proxy adds its spans between those of the client and of the member.
func TestTracing_ThroughProxy(t *testing.T) {
	spans := startCollector(t)
	c := kvorumtest.Start(t, 1, "--enable-distributed-tracing", "--distributed-tracing-address="+spans.address)
	o := proxy.Options{Endpoints: c.Endpoints(), Tracing: &tracing.Options{Address: spans.address, Instance: "proxy"}}
	putJSON(t, "http://"+proxytest.Start(t, o))

	const call = "etcdserverpb.KV/Put"
	want := []string{
		"m0: " + call + " > " + call,
		"proxy: " + clientID + " > POST /v3/kv/put",
		"proxy: POST /v3/kv/put > " + call,
	}
	wait.For(t, "the spans of the proxy and the member", func() bool {
		got := spans.trace(traceID)
		return !slices.ContainsFunc(want, func(s string) bool { return !slices.Contains(got, s) })
	})
}
