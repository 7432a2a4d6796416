package api

import (
	"context"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// caller calls unary methods of KV by their path, from bytes to bytes.
type caller func(ctx context.Context, path string, in []byte) ([]byte, error)

// direct calls handlers without a server. They may block, so they use no batches.
type direct map[string]rpc.Handler

func (direct) RegisterService(*grpc.ServiceDesc, any) {}

func (d direct) Handle(path string, h rpc.Handler) { d[path] = h }

func (d direct) call(ctx context.Context, path string, in []byte) ([]byte, error) {
	out, _, err := d[path](ctx, in, nil, true)
	return out, err
}

func directly(a *API) caller {
	d := direct{}
	a.Register(d)
	return d.call
}

// overWire calls a server, whose requests wait in batches if they can.
func overWire(t *testing.T, a *API) caller {
	conn := serve(t, a)
	return func(ctx context.Context, path string, in []byte) ([]byte, error) {
		var out raw
		err := conn.Invoke(ctx, path, raw(in), &out, grpc.ForceCodec(rawCodec{}))
		return out, err
	}
}

// TestKV_AnswersAlikeInBatches sends the same requests to two members, of which one
// serves each call on a goroutine of its own.
func TestKV_AnswersAlikeInBatches(t *testing.T) {
	seed := testenv.Seed(t)
	r := rand.New(rand.NewPCG(seed, 0))
	options := Options{Requests: requests(func(r *config.Requests) { r.MaxTxnOps, r.MaxRequestBytes = 3, 300 })}
	plain, batched := directly(New(options, newSequencer(t))), overWire(t, New(options, newSequencer(t)))

	key := func() []byte {
		if r.IntN(30) == 0 {
			return nil
		}
		return []byte{'a' + byte(r.IntN(4))}
	}
	flag := func() bool { return r.IntN(3) == 0 }
	number := func() int64 { return []int64{0, 0, 0, 1, 2, 5, 1 << 40, -1}[r.IntN(8)] }
	get := func() *pb.RangeRequest {
		q := &pb.RangeRequest{Key: key(), Limit: number(), Revision: number(), Serializable: flag(), KeysOnly: flag(), CountOnly: flag(),
			SortOrder: pb.RangeRequest_SortOrder(r.IntN(4)), SortTarget: pb.RangeRequest_SortTarget(r.IntN(5)), MinModRevision: number()}
		if flag() {
			q.RangeEnd = []byte{0}
		}
		return q
	}
	put := func() *pb.PutRequest {
		return &pb.PutRequest{Key: key(), Value: make([]byte, r.IntN(150)), PrevKv: flag(), IgnoreValue: r.IntN(20) == 0, Lease: number() % 2}
	}
	del := func() *pb.DeleteRangeRequest {
		return &pb.DeleteRangeRequest{Key: key(), RangeEnd: key(), PrevKv: flag()}
	}
	ops := func() (all []*pb.RequestOp) {
		for range r.IntN(4) {
			switch r.IntN(3) {
			case 0:
				all = append(all, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: get()}})
			case 1:
				all = append(all, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put()}})
			case 2:
				all = append(all, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: del()}})
			}
		}
		return all
	}
	refused, answered := 0, 0
	for range 3000 {
		var path string
		var q proto.Message
		switch r.IntN(7) {
		case 0, 1:
			path, q = pb.KV_Range_FullMethodName, get()
		case 2, 3:
			path, q = pb.KV_Put_FullMethodName, put()
		case 4:
			path, q = pb.KV_DeleteRange_FullMethodName, del()
		case 5:
			compare := &pb.Compare{Key: key(), Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: number()}}
			path, q = pb.KV_Txn_FullMethodName, &pb.TxnRequest{Compare: []*pb.Compare{compare}, Success: ops(), Failure: ops()}
		case 6:
			path, q = pb.KV_Compact_FullMethodName, &pb.CompactionRequest{Revision: number(), Physical: flag()}
		}
		in, err := proto.Marshal(q)
		if err != nil {
			t.Fatal(err)
		}
		want, wantErr := plain(t.Context(), path, in)
		got, gotErr := batched(t.Context(), path, in)
		if status.Code(gotErr) != status.Code(wantErr) || status.Convert(gotErr).Message() != status.Convert(wantErr).Message() {
			t.Fatalf("seed %d: %s %v: %v, want %v", seed, path, q, gotErr, wantErr)
		}
		if wantErr != nil {
			refused++
			continue
		}
		answered++
		response := responseOf(path)
		other := responseOf(path)
		if err := proto.Unmarshal(want, response); err != nil {
			t.Fatal(err)
		}
		if err := proto.Unmarshal(got, other); err != nil || !proto.Equal(response, other) {
			t.Fatalf("seed %d: %s %v: %v (%v), want %v", seed, path, q, other, err, response)
		}
	}
	if refused < 100 || answered < 1000 {
		t.Errorf("seed %d: %d refused, %d answered", seed, refused, answered)
	}
}

func responseOf(path string) proto.Message {
	switch path {
	case pb.KV_Range_FullMethodName:
		return new(pb.RangeResponse)
	case pb.KV_Put_FullMethodName:
		return new(pb.PutResponse)
	case pb.KV_DeleteRange_FullMethodName:
		return new(pb.DeleteRangeResponse)
	case pb.KV_Compact_FullMethodName:
		return new(pb.CompactionResponse)
	}
	return new(pb.TxnResponse)
}

// TestKV_RefusesWhatIsNoMessage in the words of grpc-go.
func TestKV_RefusesWhatIsNoMessage(t *testing.T) {
	methods := direct{}
	New(Options{}, newSequencer(t)).Register(methods)
	if len(methods) != 6 { // those of KV, and LeaseRevoke
		t.Errorf("%d methods", len(methods))
	}
	for path := range methods {
		_, err := methods.call(t.Context(), path, []byte{0x0a})
		if got := status.Convert(err).Message(); got != "grpc: error unmarshalling request: proto: cannot parse invalid wire-format data" &&
			got != "grpc: error unmarshalling request: proto:\u00a0cannot parse invalid wire-format data" {
			t.Errorf("%s: %v", path, err)
		}
	}
}
