package api

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/format/responselimit"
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
		m := newMember(t, Options{RequestMemory: limit})
		m.fillFolder(t, 8, 100_000)
		r, err := pb.NewKVClient(m.conn).DeleteRange(t.Context(), wholeFolder)
		if !served {
			wantFault(t, err, fault.TooMuchMemory)
		} else if len(r.GetPrevKvs()) != 8 {
			t.Errorf("with a limit of %d bytes: %v", limit, err)
		}
	}
}
