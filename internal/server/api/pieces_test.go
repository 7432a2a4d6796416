package api

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// TestRange_LargeAnswersOfSlowClients begins to receive many large responses. The server holds only
// a piece of each. Then all keys are replaced, compacted and swept, and the rest of the responses
// is what it would have been before.
func TestRange_LargeAnswersOfSlowClients(t *testing.T) {
	const keys, value, calls = 250, 20 << 10, 20
	metrics := new(metric.Registry)
	held := metrics.Gauge("kvorum_client_held_bytes", "")
	m := newMember(t, Options{Metrics: metrics})
	fill := func(letter string) {
		for i := range keys {
			m.put(t, fmt.Sprintf("k%03d", i), strings.Repeat(letter, value))
		}
	}
	fill("a")
	request := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
	encoded, err := proto.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}
	var want raw
	if err := m.conn.Invoke(t.Context(), pb.KV_Range_FullMethodName, raw(encoded), &want, grpc.ForceCodec(rawCodec{})); err != nil {
		t.Fatal(err)
	}
	var whole pb.RangeResponse
	if err := proto.Unmarshal(want, &whole); err != nil || len(whole.Kvs) != keys || whole.Count != keys {
		t.Fatalf("%d of %d keys, %v", len(whole.Kvs), whole.Count, err)
	}

	var responses []grpc.ClientStream
	for range calls {
		stream, err := m.conn.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true}, pb.KV_Range_FullMethodName, grpc.ForceCodec(rawCodec{}))
		if err == nil {
			err = stream.SendMsg(raw(encoded))
		}
		if err == nil {
			err = stream.CloseSend()
		}
		if err == nil {
			_, err = stream.Header() // the response has begun
		}
		if err != nil {
			t.Fatal(err)
		}
		responses = append(responses, stream)
	}
	if n := held.Value(); n > calls*(256<<10) {
		t.Errorf("%d bytes are held for %d answers of %d bytes", n, calls, len(want))
	}

	fill("b")
	rev := int64(m.View().Revision)
	if _, err := m.kv().Compact(t.Context(), &pb.CompactionRequest{Revision: rev, Physical: true}); err != nil {
		t.Fatal(err)
	}
	for _, stream := range responses {
		var got raw
		if err := stream.RecvMsg(&got); err != nil || !bytes.Equal(got, want) {
			t.Errorf("got %d bytes, %v, want %d", len(got), err, len(want))
		}
	}
	const step = 64 << 10 // the metric of a connection is that precise
	for deadline := time.Now().Add(testTimeout); held.Value() >= step; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%d bytes are held at the end", held.Value())
		}
	}
}
