package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
)

func (m *member) kv() pb.KVClient                   { return pb.NewKVClient(m.conn) }
func (m *member) maintenance() pb.MaintenanceClient { return pb.NewMaintenanceClient(m.conn) }

func put(key, value string) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(key), Value: []byte(value)}
}

func get(key string) *pb.RangeRequest { return &pb.RangeRequest{Key: []byte(key)} }

func wantFault(t *testing.T, err error, want *fault.Fault) {
	t.Helper()
	if got := status.Convert(err); got.Code() != codes.Code(want.Code) || got.Message() != want.Text {
		t.Errorf("got %v %q, want %v %q", got.Code(), got.Message(), codes.Code(want.Code), want.Text)
	}
}

func TestFaults_KeepCodeAndText(t *testing.T) {
	m := newMember(t, Options{})
	for _, f := range fault.All {
		m.set(func(s *sequencer) {
			s.mu.propose = fmt.Errorf("replica: propose: %w", f)
			s.mu.barrier = fmt.Errorf("replica: barrier: %w", f)
		})
		_, err := m.kv().Put(t.Context(), put("a", "1"))
		wantFault(t, err, f)
		_, err = m.kv().Range(t.Context(), get("a"))
		wantFault(t, err, f)
	}
}

func TestWithoutLeader(t *testing.T) {
	m := newMember(t, Options{})
	m.set(func(s *sequencer) { s.mu.status.Leader = 0 })

	// Only clients that require a leader are refused.
	local := &pb.RangeRequest{Key: []byte("a"), Serializable: true}
	if _, err := m.kv().Range(t.Context(), local); err != nil {
		t.Error(err)
	}
	ctx := metadata.AppendToOutgoingContext(t.Context(), "hasleader", "true")
	_, err := m.kv().Range(ctx, local)
	wantFault(t, err, fault.NoLeader)
	stream, err := m.kv().RangeStream(ctx, local)
	if err == nil {
		_, err = stream.Recv()
	}
	wantFault(t, err, fault.NoLeader)

	resp, err := m.maintenance().Status(t.Context(), &pb.StatusRequest{})
	if err != nil || len(resp.Errors) != 1 || resp.Errors[0] != fault.NoLeader.Text {
		t.Errorf("%v %v", resp, err)
	}
	_, err = m.maintenance().MoveLeader(t.Context(), &pb.MoveLeaderRequest{TargetID: self})
	wantFault(t, err, fault.NotLeader)
	wantHTTP(t, m.url+"/health", 503, `{"health":"false","reason":"RAFT NO LEADER"}`+"\n")
	wantHTTP(t, m.url+"/health?serializable=true", 200, `{"health":"true","reason":""}`)
}

func TestWithoutLeader_CallsOutlastAShortElection(t *testing.T) {
	m := newMember(t, Options{})
	ctx := metadata.AppendToOutgoingContext(t.Context(), "hasleader", "true")
	for name, call := range map[string]func() error{
		"a read": func() error { _, err := m.kv().Range(ctx, get("a")); return err },
		"a renewal": func() error {
			stream, err := m.lease().LeaseKeepAlive(ctx)
			if err == nil {
				_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}) // Recv returns the cause of an error
				_, err = stream.Recv()
			}
			return err
		},
	} {
		found := make(chan struct{})
		m.set(func(s *sequencer) { // the grace cannot end on a slow host
			s.mu.status.Leader, s.mu.status.LeaderLost, s.mu.status.LeaderFound = 0, time.Now().Add(time.Hour), found
		})
		// A health check is how clients find a member with a leader, so it does not wait.
		_, err := healthpb.NewHealthClient(m.conn).Check(ctx, new(healthpb.HealthCheckRequest))
		wantFault(t, err, fault.NoLeader)
		time.AfterFunc(50*time.Millisecond, func() {
			m.set(func(s *sequencer) { s.mu.status.Leader = self })
			close(found)
		})
		if err := call(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		<-found
	}
}

func TestLearner_ServesSerializableReads(t *testing.T) {
	m := newMember(t, Options{})
	m.set(func(s *sequencer) { s.mu.status.Learner = true })

	if _, err := m.kv().Range(t.Context(), &pb.RangeRequest{Key: []byte("a"), Serializable: true}); err != nil {
		t.Error(err)
	}
	if _, err := m.maintenance().Status(t.Context(), &pb.StatusRequest{}); err != nil {
		t.Error(err)
	}
	_, err := m.kv().Range(t.Context(), get("a"))
	wantFault(t, err, fault.LearnerUnsupported)
	_, err = m.kv().Put(t.Context(), put("a", "1"))
	wantFault(t, err, fault.LearnerUnsupported)
	stream, err := m.kv().RangeStream(t.Context(), get("a"))
	if err == nil {
		_, err = stream.Recv()
	}
	wantFault(t, err, fault.LearnerUnsupported)
	wantHTTP(t, m.url+"/readyz/non_learner", 503, "[-]non_learner failed: not supported for learner\n\n")
}

func TestTimeout(t *testing.T) {
	m := newMember(t, Options{RequestTimeout: 20 * time.Millisecond})
	hold := make(chan struct{})
	m.set(func(s *sequencer) { s.mu.hold = hold })

	_, err := m.kv().Put(t.Context(), put("a", "1"))
	wantFault(t, err, fault.Timeout)
	_, err = m.kv().Range(t.Context(), get("a"))
	wantFault(t, err, fault.Timeout)
	if _, err := m.kv().Range(t.Context(), &pb.RangeRequest{Key: []byte("a"), Serializable: true}); err != nil {
		t.Errorf("a serializable read: %v", err)
	}
	wantHTTP(t, m.url+"/readyz", 503, "[+]data_corruption ok\n[+]serializable_read ok\n"+
		"[-]linearizable_read failed: etcdserver: request timed out\n[+]non_learner ok\n\n")
	wantHTTP(t, m.url+"/health", 503, `{"health":"false","reason":"RANGE ERROR:etcdserver: request timed out"}`+"\n")

	close(hold)
	m.set(func(s *sequencer) { s.mu.hold = nil })
	if _, err := m.kv().Put(t.Context(), put("a", "1")); err != nil {
		t.Error(err)
	}
}

func TestCanceledCalls(t *testing.T) {
	m := newMember(t, Options{})
	m.set(func(s *sequencer) { s.mu.hold = make(chan struct{}) })
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if _, err := m.kv().Range(ctx, get("a")); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("%v", err)
	}
	ctx, cancel = context.WithCancel(t.Context())
	cancel()
	if _, err := m.kv().Put(ctx, put("a", "1")); status.Code(err) != codes.Canceled {
		t.Errorf("%v", err)
	}
}

func TestLimits_OfSizes(t *testing.T) {
	m := newMember(t, Options{Requests: requests(func(r *config.Requests) { r.MaxRequestBytes, r.MaxTxnOps = 1000, 3 })})
	_, err := m.kv().Put(t.Context(), put("a", strings.Repeat("x", 1000)))
	wantFault(t, err, fault.RequestTooLarge)
	if _, err := m.kv().Put(t.Context(), put("a", strings.Repeat("x", 900))); err != nil {
		t.Error(err)
	}

	_, err = m.kv().Put(t.Context(), put("a", strings.Repeat("x", 600<<10)))
	if s := status.Convert(err); s.Code() != codes.ResourceExhausted || !strings.Contains(s.Message(), "received message larger than max (") {
		t.Errorf("beyond the largest message: %v", err)
	}

	op := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: get("a")}}
	_, err = m.kv().Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{op, op, op, op}})
	wantFault(t, err, fault.TooManyOps)

	// Not over a connection: it would be closed with some of this unread, which
	// may take the response back.
	w := httptest.NewRecorder()
	m.http.ServeHTTP(w, httptest.NewRequest("POST", "/v3/kv/put", strings.NewReader(`{"key":"`+strings.Repeat("YQ==", 1<<20)+`"}`)))
	const want = `{"error":"etcdserver: request is too large","code":3,"message":"etcdserver: request is too large"}`
	if w.Code != 400 || w.Body.String() != want {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

func TestQuota_RaisesAlarm(t *testing.T) {
	m := newMember(t, Options{Requests: requests(func(r *config.Requests) { r.QuotaBackendBytes = 1 << 20 })})
	if _, err := m.kv().Put(t.Context(), put("a", "1")); err != nil {
		t.Fatal(err)
	}
	m.set(func(s *sequencer) { s.mu.size = 1 << 20 })
	_, err := m.kv().Put(t.Context(), put("b", "1"))
	wantFault(t, err, fault.NoSpace)

	// The alarm is replicated, and stays when there is space again.
	alarms, err := m.maintenance().Alarm(t.Context(), &pb.AlarmRequest{})
	if err != nil || len(alarms.Alarms) != 1 || alarms.Alarms[0].MemberID != self || alarms.Alarms[0].Alarm != pb.AlarmType_NOSPACE {
		t.Fatalf("%v %v", alarms, err)
	}
	m.set(func(s *sequencer) { s.mu.size = 0 })
	_, err = m.kv().Put(t.Context(), put("b", "1"))
	wantFault(t, err, fault.NoSpace)
	_, err = m.kv().Txn(t.Context(), &pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put("b", "1")}}}})
	wantFault(t, err, fault.NoSpace)

	// The way out.
	if _, err := m.kv().DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("a")}); err != nil {
		t.Error(err)
	}
	if _, err := m.kv().Compact(t.Context(), &pb.CompactionRequest{Revision: 3, Physical: true}); err != nil {
		t.Error(err)
	}
	if _, err := m.maintenance().Defragment(t.Context(), &pb.DefragmentRequest{}); err != nil {
		t.Error(err)
	}
	if _, err := m.maintenance().Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: self, Alarm: pb.AlarmType_NOSPACE}); err != nil {
		t.Error(err)
	}
	if _, err := m.kv().Put(t.Context(), put("b", "1")); err != nil {
		t.Error(err)
	}
}

// TestAlarm_RefusesUnknownMembers raises alarms that would stop all writes.
func TestAlarm_RefusesUnknownMembers(t *testing.T) {
	m := newMember(t, Options{})
	for _, test := range []struct {
		id    uint64
		alarm pb.AlarmType
		want  *fault.Fault
	}{
		{self + 1, pb.AlarmType_CORRUPT, fault.MemberNotFound},
		{self, 7, fault.Malformed},
		{self, -1, fault.Malformed},
	} {
		_, err := m.maintenance().Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: test.id, Alarm: test.alarm})
		wantFault(t, err, test.want)
	}
	if _, err := m.kv().Put(t.Context(), put("a", "1")); err != nil {
		t.Error(err)
	}
}

// TestAlarm_StopsAllWrites raises the alarm with which a cluster takes over from this one.
func TestAlarm_StopsAllWrites(t *testing.T) {
	m := newMember(t, Options{})
	alarm := func(action pb.AlarmRequest_AlarmAction) {
		t.Helper()
		if _, err := m.maintenance().Alarm(t.Context(), &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_CORRUPT}); err != nil {
			t.Fatal(err)
		}
	}
	write := func() error {
		_, err := m.kv().Put(t.Context(), put("a", "1"))
		return err
	}
	alarm(pb.AlarmRequest_ACTIVATE)
	wantFault(t, write(), fault.Corrupt)
	if _, err := m.kv().Range(t.Context(), &pb.RangeRequest{Key: []byte("a")}); err != nil {
		t.Error(err)
	}
	alarm(pb.AlarmRequest_DEACTIVATE)
	if err := write(); err != nil {
		t.Error(err)
	}
}

// A v2 write may create many directories with long names.
func TestTree_LimitsCostlyWritesInProgress(t *testing.T) {
	backend := &during{sequencer: newSequencer(t)}
	a := New(Options{RequestTimeout: 20 * time.Millisecond}, backend)
	path := "/" + strings.Repeat("x", 64<<10) + strings.Repeat("/a", 60)
	underWay := 0
	var write func() error
	write = func() (err error) {
		backend.call = func() {
			underWay++
			err = write()
		}
		if _, refused := a.gate.Writes.ProposeTree(t.Context(), &state.TreeRequest{Op: state.TreeSet, Path: path}); refused != nil {
			return refused
		}
		return err
	}
	wantFault(t, write(), fault.TooManyRequests)
	if underWay < 10 || underWay > 50 {
		t.Errorf("%d writes of 4 MB each are under way", underWay)
	}
}

// during is a backend that calls a function once, while a write is in progress.
type during struct {
	*sequencer
	call func()
}

func (d *during) once() {
	if call := d.call; call != nil {
		d.call = nil
		call()
	}
}

func (d *during) Propose(ctx context.Context, command []byte) (state.Outcome, error) {
	d.once()
	return d.sequencer.Propose(ctx, command)
}

func (d *during) ProposeAll(b *memberinfo.Batch) {
	go func() {
		d.once()
		d.sequencer.ProposeAll(b)
	}()
}

// Many writes can be admitted before the first of them shows in the size.
func TestQuota_CountsWritesInProgress(t *testing.T) {
	backend := &during{sequencer: newSequencer(t)}
	a := New(Options{Requests: requests(func(r *config.Requests) { r.QuotaBackendBytes = 1 << 20 })}, backend)
	plain, batched := directly(a), overWire(t, a)
	call := func(to caller, value int) error {
		in, err := proto.Marshal(put("k", strings.Repeat("x", value)))
		if err != nil {
			t.Fatal(err)
		}
		_, err = to(t.Context(), pb.KV_Put_FullMethodName, in)
		return err
	}
	node := func(value int) error {
		_, err := a.gate.Writes.ProposeTree(t.Context(), &state.TreeRequest{Op: state.TreeSet, Path: "/n", Value: strings.Repeat("x", value)})
		return err
	}
	for name, write := range map[string]func(int) error{
		"one":   func(n int) error { return call(plain, n) },
		"batch": func(n int) error { return call(batched, n) },
		"tree":  node,
	} {
		var small, large error
		size, _ := backend.Size()
		backend.call = func() { small, large = call(batched, 1), call(batched, 1<<20-int(size)-100<<10) }
		if err := write(200 << 10); err != nil || small != nil {
			t.Errorf("%s: %v, and a small write beside it: %v", name, err, small)
		}
		wantFault(t, large, fault.TooManyRequests)
	}
	// Nothing stays reserved, and there is no alarm.
	size, _ := backend.Size()
	if err := call(batched, 1<<20-int(size)-100<<10); err != nil || backend.View().Alarmed(pb.AlarmType_NOSPACE) {
		t.Errorf("afterwards: %v, alarms %v", err, a.gate.Probes().Alarms())
	}
}

// A transaction that compares too many keys is refused before it is proposed;
// those that compare many wait for each other.
func TestTxn_LimitsCostlyOnesInProgress(t *testing.T) {
	backend := &during{sequencer: newSequencer(t)}
	a := New(Options{RequestTimeout: 20 * time.Millisecond}, backend)
	plain, batched := directly(a), overWire(t, a)
	call := func(path string, q proto.Message) error {
		in, err := proto.Marshal(q)
		if err != nil {
			t.Fatal(err)
		}
		_, err = batched(t.Context(), path, in)
		if _, other := plain(t.Context(), path, in); status.Code(other) != status.Code(err) {
			t.Errorf("%v, without a batch %v", err, other)
		}
		return err
	}
	backend.load(t, state.Put, 1000, func(i int) proto.Message { return put(fmt.Sprintf("k%03d", i), "") })
	compare := func(n int) error {
		q := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put("new", "")}}}}
		for range n {
			q.Compare = append(q.Compare, &pb.Compare{Key: []byte("k"), RangeEnd: []byte("l"), Target: pb.Compare_MOD, Result: pb.Compare_GREATER})
		}
		return call(pb.KV_Txn_FullMethodName, q)
	}
	revision := backend.View().Revision
	wantFault(t, compare(101), fault.TxnTooCostly)
	if now := backend.View().Revision; now != revision {
		t.Errorf("a refused transaction has made revision %d of %d", now, revision)
	}

	var second, third, small error
	backend.call = func() {
		backend.call = func() { third, small = compare(90), call(pb.KV_Put_FullMethodName, put("a", "")) }
		second = compare(90)
	}
	if first := compare(90); first != nil || second != nil || small != nil {
		t.Errorf("%v, %v, and a put beside them: %v", first, second, small)
	}
	wantFault(t, third, fault.TooManyRequests)
	if err := compare(90); err != nil {
		t.Errorf("afterwards: %v", err)
	}
}

// Large reads wait for each other, and small ones for none of them.
func TestLargeReads_WaitForEachOther(t *testing.T) {
	testenv.Full(t)
	m := newMember(t, Options{Requests: requests(func(r *config.Requests) { r.MaxLargeReads = 1 })})
	for i := range 40 {
		if _, err := m.kv().Put(t.Context(), put(fmt.Sprintf("/k/%02d", i), strings.Repeat("x", 500<<10))); err != nil {
			t.Fatal(err)
		}
	}
	all := &pb.RangeRequest{Key: []byte("/"), RangeEnd: []byte("0"), Serializable: true}
	large := map[string]func(context.Context) error{
		"range": func(ctx context.Context) error {
			_, err := m.kv().Range(ctx, all, grpc.MaxCallRecvMsgSize(1<<30))
			return err
		},
		"hash": func(ctx context.Context) error {
			_, err := m.maintenance().HashKV(ctx, &pb.HashKVRequest{})
			return err
		},
	}
	small := func() {
		t.Helper()
		first := &pb.RangeRequest{Key: all.Key, RangeEnd: all.RangeEnd, Limit: 2}
		count := &pb.RangeRequest{Key: all.Key, RangeEnd: all.RangeEnd, CountOnly: true}
		names := &pb.RangeRequest{Key: all.Key, RangeEnd: all.RangeEnd, KeysOnly: true}
		for _, r := range []*pb.RangeRequest{get("/k/00"), first, count, names} {
			if _, err := m.kv().Range(t.Context(), r); err != nil {
				t.Errorf("%v: %v", r, err)
			}
		}
	}

	asText := func(method, path, body string) func(context.Context) error {
		return func(ctx context.Context) error {
			w := httptest.NewRecorder()
			m.http.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(body)))
			if w.Code != 200 {
				return errors.New(w.Body.String())
			}
			return ctx.Err() // v2 has no response for a client that has left
		}
	}
	text := map[string]func(context.Context) error{
		"JSON":       asText("POST", "/v3/kv/range", `{"key":"Lw==","range_end":"MA=="}`),
		"JSON, txn":  asText("POST", "/v3/kv/txn", `{"success":[{"request_range":{"key":"Lw==","range_end":"MA=="}}]}`),
		"directory":  asText("GET", "/v2/keys/k", ""),
		"everything": asText("GET", "/v2/keys/?recursive=true", ""),
	}

	for _, c := range []struct {
		start func(context.Context, bool) (func(), error)
		reads map[string]func(context.Context) error
	}{{m.api.gate.Reads.StartRead, large}, {m.api.gate.Reads.StartText, text}} {
		done, err := c.start(t.Context(), true)
		if err != nil {
			t.Fatal(err)
		}
		small()
		for name, read := range c.reads {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
			if err := read(ctx); err == nil {
				t.Errorf("%s: does not wait", name)
			}
			cancel()
		}
		done()
		for name, read := range c.reads {
			if err := read(t.Context()); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

func TestQuota_None(t *testing.T) {
	m := newMember(t, Options{Requests: requests(func(r *config.Requests) { r.QuotaBackendBytes = -1 })})
	m.set(func(s *sequencer) { s.mu.size = 1 << 50 })
	if _, err := m.kv().Put(t.Context(), put("a", "1")); err != nil {
		t.Error(err)
	}
}

// TestMalformedRequests checks that the member still works after them.
func TestMalformedRequests(t *testing.T) {
	m := newMember(t, Options{})

	invalid := metadata.AppendToOutgoingContext(t.Context(), "client-api-version", "3.7\xff")
	if _, err := m.kv().Range(invalid, get("a")); err == nil {
		t.Error("a version that is not text was taken")
	}
	for _, c := range []struct {
		method string
		bytes  []byte
		want   codes.Code
	}{
		{"/etcdserverpb.KV/Nope", nil, codes.Unimplemented},
		{"/nope.Nope/Nope", nil, codes.Unimplemented},
		{"/etcdserverpb.KV/Put", []byte{0x0a, 0xff}, codes.Internal},
		{"/etcdserverpb.KV/Put", []byte{0xff}, codes.Internal},
		{"/etcdserverpb.KV/Put", nil, codes.InvalidArgument},
		{"/etcdserverpb.KV/Txn", []byte{0x12, 0x00}, codes.InvalidArgument},                                                     // an operation without anything in it
		{"/etcdserverpb.KV/Txn", []byte{0x12, 0x02, 0x12, 0x00}, codes.InvalidArgument},                                         // a put without key
		{"/etcdserverpb.KV/Txn", []byte{0x0a, 0x00}, codes.InvalidArgument},                                                     // a compare without key
		{"/etcdserverpb.Maintenance/Alarm", []byte{0x08, 0x07}, codes.InvalidArgument},                                          // action 7
		{"/etcdserverpb.Maintenance/Alarm", []byte{0x08, 0x01, 0x18, 0x63}, codes.InvalidArgument},                              // alarm 99
		{"/etcdserverpb.KV/Range", []byte{0x0a, 0x01, 0x61, 0x28, 0x7f}, codes.InvalidArgument},                                 // order 127
		{"/etcdserverpb.KV/Range", append([]byte{0x0a, 0x01, 0x61}, bytes.Repeat([]byte{0xfa, 0x07, 0x00}, 1000)...), codes.OK}, // unknown fields
	} {
		var out raw
		err := m.conn.Invoke(t.Context(), c.method, raw(c.bytes), &out, grpc.ForceCodec(rawCodec{}))
		if status.Code(err) != c.want {
			t.Errorf("%s %x: %v, want %v", c.method, c.bytes, err, c.want)
		}
	}
	if _, err := m.kv().Put(t.Context(), put("a", "1")); err != nil {
		t.Error(err)
	}
}

// raw is a message that is sent and received as bytes.
type raw []byte

type rawCodec struct{}

func (rawCodec) Name() string                  { return "proto" }
func (rawCodec) Marshal(v any) ([]byte, error) { return v.(raw), nil }
func (rawCodec) Unmarshal(data []byte, v any) error {
	*v.(*raw) = bytes.Clone(data)
	return nil
}

// A member that waits for a leader to raise its format has a quorum, but serves no clients.
func TestReadiness_FailsWhileClientsWait(t *testing.T) {
	m := newMember(t, Options{})
	m.set(func(s *sequencer) { s.mu.status.Recovery = make(chan struct{}) })
	wantHTTP(t, m.url+"/readyz/linearizable_read", 503, "[-]linearizable_read failed: "+fault.Recovering.Text+"\n\n")
	wantHTTP(t, m.url+"/health", 503, `{"health":"false","reason":"RANGE ERROR:`+fault.Recovering.Text+"\"}\n")
	wantHTTP(t, m.url+"/livez", 200, "ok\n")
}

// No kind needs more than state.ServingFormat yet, so users, which format 3 has added, stand in for the next one.
func TestWrite_NeedsTheFormatOfItsKind(t *testing.T) {
	m := newMemberOf(t, Options{RequestTimeout: 50 * time.Millisecond}, newSequencerIn(t, 2))
	add := func(name string) error {
		_, err := pb.NewAuthClient(m.conn).UserAdd(t.Context(), &pb.AuthUserAddRequest{Name: name, Options: &authpb.UserAddOptions{NoPassword: true}})
		return err
	}
	if s := status.Convert(add("a")); s.Code() != codes.FailedPrecondition || !strings.HasSuffix(s.Message(), "upgrade all members first") {
		t.Errorf("in the format before: %v", s)
	}
	raise := state.FormatRequest{Format: 3, Members: []state.MemberID{self}}
	command, err := state.Command{Kind: state.RaiseFormat, Principal: state.Cluster, Encoded: raise.Append(nil)}.Append(nil)
	if err != nil {
		t.Fatal(err)
	}
	if out, err := m.Propose(t.Context(), command); err != nil || out.Refusal != nil {
		t.Fatal(out.Refusal, err)
	}
	if err := add("a"); err != nil {
		t.Errorf("after the raise: %v", err)
	}
}

func TestDowngrade_LowersTheVersionThatClientsSee(t *testing.T) {
	m := newMember(t, Options{})
	downgrade := func(action pb.DowngradeRequest_DowngradeAction, version string, want error) {
		t.Helper()
		_, err := m.maintenance().Downgrade(t.Context(), &pb.DowngradeRequest{Action: action, Version: version})
		if want == nil && err != nil || want != nil && (err == nil || status.Convert(err).Message() != want.Error()) {
			t.Errorf("%s to %q: got %v, want %v", action, version, err, want)
		}
	}
	sees := func(version string, enabled bool) {
		t.Helper()
		s, err := m.maintenance().Status(t.Context(), &pb.StatusRequest{})
		if err != nil || s.StorageVersion != version || s.DowngradeInfo.Enabled != enabled {
			t.Errorf("got %v, %v", s, err)
		}
	}
	downgrade(pb.DowngradeRequest_ENABLE, "3.6", nil)
	sees("3.6.0", true)
	downgrade(pb.DowngradeRequest_VALIDATE, "3.5", fault.DowngradeInProgress)
	downgrade(pb.DowngradeRequest_ENABLE, "3.6", fault.DowngradeTarget)
	downgrade(pb.DowngradeRequest_CANCEL, "", nil)
	sees("3.7.0", false)
}

func TestHealthService(t *testing.T) {
	m := newMember(t, Options{})
	health := healthpb.NewHealthClient(m.conn)
	ctx, cancel := context.WithCancel(t.Context())
	stream, err := health.Watch(ctx, &healthpb.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	now, err := stream.Recv()
	if err != nil || now.Status != healthpb.HealthCheckResponse_SERVING {
		t.Errorf("%v %v", now, err)
	}
	cancel()
	if _, err := stream.Recv(); status.Code(err) != codes.Canceled {
		t.Errorf("%v", err)
	}
}

func wantHTTP(t *testing.T, url string, code int, body string) {
	t.Helper()
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != code || string(got) != body {
		t.Errorf("%s: %d %q %v, want %d %q", url, resp.StatusCode, got, err, code, body)
	}
}
