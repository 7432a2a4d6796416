package state

import (
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/testenv"
)

// Apply refuses a branch with a conflict, so both methods of finding one must agree.
func TestCheckWrites_AgreesWithWritesOf(t *testing.T) {
	r := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	keys := []string{"", "\x00", "a", "a\x00", "b", "c", "d", "e", "f"}
	key := func() []byte { return []byte(keys[1+r.IntN(len(keys)-1)]) }
	var branch func(depth int) []*pb.RequestOp
	branch = func(depth int) (ops []*pb.RequestOp) {
		for range r.IntN(5) {
			op := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key()}}}
			switch choice := r.IntN(6); {
			case choice == 0:
				deletion := &pb.DeleteRangeRequest{Key: key(), RangeEnd: []byte(keys[r.IntN(2)*r.IntN(len(keys))])}
				op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: deletion}
			case choice == 1:
				op.Request = &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key()}}
			case choice == 2 && depth > 0:
				op.Request = &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: branch(depth - 1), Failure: branch(depth - 1)}}
			}
			ops = append(ops, op)
		}
		return ops
	}
	for range 20_000 {
		ops := branch(2)
		if _, want := writesOf(ops); checkWrites(ops) != want {
			t.Fatalf("the error for %v is not %v", ops, want)
		}
	}
}
