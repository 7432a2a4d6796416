package api

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/transport/responselimit"
)

var wholeFolder = &pb.DeleteRangeRequest{Key: []byte("/a/"), RangeEnd: []byte("/a0"), PrevKv: true}

// fillFolder writes keys of a size below /a/.
func (m *member) fillFolder(t *testing.T, keys, size int) {
	t.Helper()
	for i := range keys {
		put := &pb.PutRequest{Key: fmt.Appendf(nil, "/a/%03d", i), Value: bytes.Repeat([]byte("v"), size)}
		if _, err := pb.NewKVClient(m.conn).Put(t.Context(), put); err != nil {
			t.Fatal(err)
		}
	}
}

func TestWrite_IsNotExecutedIfItsResponseExceedsTheLimit(t *testing.T) {
	m := newMember(t, Options{})
	m.fillFolder(t, 4, 100_000)
	before := m.View().Revision
	kv := pb.NewKVClient(responselimit.Limit(1e6).Conn(m.conn))
	_, err := kv.DeleteRange(t.Context(), wholeFolder)
	wantFault(t, err, fault.TooMuchMemory)
	op := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: wholeFolder}}
	_, err = kv.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{op}})
	wantFault(t, err, fault.TooMuchMemory)
	if m.View().Revision != before {
		t.Error("a rejected write was executed")
	}
	r, err := kv.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: wholeFolder.Key, RangeEnd: wholeFolder.RangeEnd})
	if r.GetDeleted() != 4 {
		t.Errorf("without previous values: %v, %v", r, err)
	}
}

func TestWatch_CompressedStreamsGetLargeRevisions(t *testing.T) {
	const keys = 6
	m := newMember(t, Options{})
	m.fillFolder(t, keys, 1e6)
	stream, err := pb.NewWatchClient(m.conn).Watch(t.Context(),
		grpc.UseCompressor(gzip.Name), grpc.MaxCallRecvMsgSize(math.MaxInt32))
	if err != nil {
		t.Fatal(err)
	}
	create := &pb.WatchCreateRequest{Key: wholeFolder.Key, RangeEnd: wholeFolder.RangeEnd, PrevKv: true}
	err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	if err == nil {
		_, err = stream.Recv()
	}
	if err == nil {
		_, err = pb.NewKVClient(m.conn).DeleteRange(t.Context(), wholeFolder, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	}
	if err != nil {
		t.Fatal(err)
	}
	m.fillFolder(t, 1, 10)
	for _, want := range []int{keys, 1} {
		if r, err := stream.Recv(); len(r.GetEvents()) != want {
			t.Fatalf("%d events, want %d: %v", len(r.GetEvents()), want, err)
		}
	}
}

func TestV2Watch_GetsEachPageOfARevision(t *testing.T) {
	const keys = 30
	m := newMember(t, Options{})
	m.fillFolder(t, keys, 50_000)
	from := m.View().Revision + 1
	if _, err := pb.NewKVClient(m.conn).DeleteRange(t.Context(), wholeFolder); err != nil {
		t.Fatal(err)
	}
	for query, first := range map[string]int{"a?recursive=true&stream=true": 0, "a/029?": keys - 1} {
		response, err := http.Get(fmt.Sprintf("%s/v2/keys/%s&wait=true&waitIndex=%d", m.url, query, from))
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		changes := json.NewDecoder(bufio.NewReader(response.Body))
		for i := first; i < keys; i++ {
			var c struct{ PrevNode struct{ Key, Value string } }
			err := changes.Decode(&c)
			if c.PrevNode.Key != fmt.Sprintf("/a/%03d", i) || len(c.PrevNode.Value) != 50_000 {
				t.Fatalf("%s: change %d has the key %q: %v", query, i, c.PrevNode.Key, err)
			}
		}
	}
}

func TestRequestMemory_IsASetting(t *testing.T) {
	for limit, served := range map[int64]bool{1 << 20: false, 4 << 20: true} {
		m := newMember(t, Options{Requests: requests(func(r *config.Requests) { r.MemoryBytes = limit })})
		m.fillFolder(t, 8, 100_000)
		r, err := pb.NewKVClient(m.conn).DeleteRange(t.Context(), wholeFolder)
		if !served {
			wantFault(t, err, fault.TooMuchMemory)
		} else if len(r.GetPrevKvs()) != 8 {
			t.Errorf("with a limit of %d bytes: %v", limit, err)
		}
	}
}

func TestRange_SortedByValueObeysRequestMemory(t *testing.T) {
	m := newMember(t, Options{Requests: requests(func(r *config.Requests) { r.MemoryBytes = 8 << 20 })})
	m.fillFolder(t, 20, 1<<20)
	kv, request := pb.NewKVClient(m.conn), &pb.RangeRequest{Key: wholeFolder.Key, RangeEnd: wholeFolder.RangeEnd, Limit: 1}
	if _, err := kv.Range(t.Context(), request); err != nil {
		t.Errorf("sorted by key: %v", err)
	}
	request.SortTarget = pb.RangeRequest_VALUE
	_, err := kv.Range(t.Context(), request)
	wantFault(t, err, fault.TooMuchMemory)
}

// A member with 512 MiB can serve these requests, although they come within a tenth of exhausting its memory.
func TestDefaultRequestMemory_AdmitsWhatFitsIntoASmallMember(t *testing.T) {
	const memory = 512 << 20
	limit := host.MemberLimitsFor(memory, memory).OneRequest
	text := New(Options{Requests: requests(func(r *config.Requests) { r.MemoryBytes = limit })}, newSequencer(t)).gate.Memory.TextLimit()
	if !text.Allows(60, 60e6) {
		t.Errorf("a JSON response of 60 MB exceeds %d bytes", text)
	}

	// The estimate is proportional to the keys, so a thousandth of them must fit into a thousandth of the limit.
	for name, c := range map[string]struct {
		keys, size int
		previous   bool
	}{
		"600,000 keys":              {keys: 600, size: 10},
		"80 MB with their contents": {keys: 1, size: 80_000, previous: true},
	} {
		m := newMember(t, Options{Requests: requests(func(r *config.Requests) { r.MemoryBytes = limit / 1000 })})
		m.fillFolder(t, c.keys, c.size)
		request := &pb.DeleteRangeRequest{Key: wholeFolder.Key, RangeEnd: wholeFolder.RangeEnd, PrevKv: c.previous}
		if _, err := pb.NewKVClient(m.conn).DeleteRange(t.Context(), request); err != nil {
			t.Errorf("deleting %s: %v", name, err)
		}
	}
}

func TestRejection_NamesItsLimitOnce(t *testing.T) {
	var log lockedBuffer
	m := newMember(t, Options{Requests: requests(func(r *config.Requests) { r.MemoryBytes = 1000 }), Logger: slog.New(slog.NewTextHandler(&log, nil))})
	m.fillFolder(t, 10, 10)
	kv := pb.NewKVClient(m.conn)
	for range 2 {
		_, err := kv.DeleteRange(t.Context(), wholeFolder)
		wantFault(t, err, fault.TooMuchMemory)
	}
	m.set(func(s *sequencer) { s.mu.propose = fault.TooManyRequests })
	_, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
	wantFault(t, err, fault.TooManyRequests)

	for _, text := range []string{"limit=request-memory", "--max-request-memory", "limit=waiting-requests"} {
		if n := strings.Count(log.String(), text); n != 1 {
			t.Errorf("%q occurs %d times in the log:\n%s", text, n, log.String())
		}
	}
	response := httptest.NewRecorder()
	m.api.Monitoring().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	for _, line := range []string{`{limit="request-memory"} 2`, `{limit="waiting-requests"} 1`} {
		if !strings.Contains(response.Body.String(), "kvorum_limited_requests_total"+line+"\n") {
			t.Errorf("the metrics lack %s", line)
		}
	}
}
