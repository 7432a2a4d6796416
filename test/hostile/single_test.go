//go:build process

package hostile

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestSingleRequests_StayWithinMemory sends small requests whose results are most of a member's memory.
func TestSingleRequests_StayWithinMemory(t *testing.T) {
	testenv.Campaign(t)
	const keys, limit = 300, 512 << 20
	binary := process.Binary(t)
	t.Setenv("GOMEMLIMIT", fmt.Sprint(limit))
	flags := []string{"--enable-v2=true", fmt.Sprint("--max-request-memory=", limit/2)} // the default in a container
	s := process.StartCluster(t, 1, process.Options{Binary: binary, Flags: flags})[0]
	ctx, conn, anySize := t.Context(), s.Dial(t), grpc.MaxCallRecvMsgSize(math.MaxInt32)
	kv, value := pb.NewKVClient(conn), bytes.Repeat([]byte("v"), 1<<20)
	for i := range keys {
		if _, err := kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "/a/%03d", i), Value: value}); err != nil {
			t.Fatal(err)
		}
	}
	from, to := []byte("/a/"), []byte("/a0")

	rejected := func(name string, _ any, err error) {
		if err == nil || !strings.Contains(err.Error(), fault.TooMuchMemory.Text) {
			t.Errorf("%s: %v", name, err)
		}
	}
	gets := func(n int, key string) (ops []*pb.RequestOp) {
		for range n {
			ops = append(ops, ranged(&pb.RangeRequest{Key: []byte(key)}))
		}
		return ops
	}
	for name, ops := range map[string][]*pb.RequestOp{
		"read-only":           gets(1000, "/a/000"),
		"writing":             append(gets(127, "/a/000"), put([]byte("b"), nil)),
		"reading its own put": append([]*pb.RequestOp{put([]byte("b"), value)}, gets(1000, "b")...),
	} {
		response, err := kv.Txn(ctx, &pb.TxnRequest{Success: ops})
		rejected(name, response, err)
	}
	if _, err := kv.Txn(ctx, &pb.TxnRequest{Success: gets(20, "/a/000")}, anySize); err != nil {
		t.Errorf("a transaction that fits: %v", err)
	}
	sorted, err := kv.Range(ctx, &pb.RangeRequest{Key: from, RangeEnd: to, Limit: 1, SortTarget: pb.RangeRequest_VALUE})
	rejected("sorted by value", sorted, err)
	deleted, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: from, RangeEnd: to, PrevKv: true})
	rejected("deletion with prev_kv", deleted, err)
	for path, body := range map[string]string{
		"POST /v3/kv/range":             `{"key":"` + encode64("/a/") + `","range_end":"` + encode64("/a0") + `"}`,
		"GET /v2/keys/a?recursive=true": "",
		"GET /v2/keys/a":                "",
	} {
		method, path, _ := strings.Cut(path, " ")
		request, _ := http.NewRequestWithContext(ctx, method, "http://"+s.ClientAddr+path, strings.NewReader(body))
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(io.LimitReader(response.Body, 300))
		response.Body.Close()
		rejected(path, nil, fmt.Errorf("%s", text))
	}

	// Watchers receive all previous values of one deletion, whole or in fragments, and then go on.
	var streams []pb.Watch_WatchClient
	for _, fragment := range []bool{false, true} {
		stream, err := pb.NewWatchClient(conn).Watch(ctx, anySize)
		if err == nil {
			create := &pb.WatchCreateRequest{Key: from, RangeEnd: to, PrevKv: true, Fragment: fragment}
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
		}
		if err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			t.Fatal(err)
		}
		streams = append(streams, stream)
	}
	if _, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: from, RangeEnd: to}); err != nil {
		t.Fatal(err)
	}
	if _, err := kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "/a/%03d", keys)}); err != nil {
		t.Fatal(err)
	}
	for i, stream := range streams {
		for n := 0; n <= keys; {
			response, err := stream.Recv()
			if err != nil {
				t.Fatal(err)
			}
			for _, e := range response.Events {
				previous := e.PrevKv.GetValue()
				if string(e.Kv.Key) != fmt.Sprintf("/a/%03d", n) || n < keys && !bytes.Equal(previous, value) {
					t.Fatalf("event %d has the key %s and %d previous bytes", n, e.Kv.Key, len(previous))
				}
				n++
			}
			if response.Fragment != (n < keys) || response.Fragment && i == 0 {
				t.Fatalf("watcher %d: fragment is %v after %d events", i, response.Fragment, n)
			}
		}
	}
	peak := memory(t, s, "VmHWM")
	t.Logf("peak: %d MiB", peak>>20)
	if peak > limit {
		t.Errorf("the member has used %d MiB", peak>>20)
	}
}
