package v3

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/wire"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// kv has the streaming methods of KV. Its unary methods are described below.
type kv struct {
	pb.UnimplementedKVServer
	*server
}

// handleKV describes the unary methods of KV. All of them are served by
// method.handle.
func (s *server) handleKV(r Registrar, calls *gate.Calls) {
	handle(s, r, calls, method[*pb.RangeRequest]{
		name: "Range", decode: wire.Range, check: state.CheckRange,
		needs: func(r *pb.RangeRequest) (needs, bool) { return needsOf(r.Serializable), len(r.RangeEnd) > 0 },
		read:  s.readRange,
	})
	handle(s, r, calls, method[*pb.PutRequest]{
		name: "Put", kind: state.Put, decode: wire.Put, check: state.CheckPut,
	})
	handle(s, r, calls, method[*pb.DeleteRangeRequest]{
		name: "DeleteRange", kind: state.DeleteRange, decode: wire.DeleteRange, check: state.CheckDeleteRange,
	})
	handle(s, r, calls, method[*pb.TxnRequest]{
		name: "Txn", kind: state.Txn, decode: wire.Txn, check: s.checkTxn,
		needs: txnNeeds,
		read:  s.readTxn,
	})
	handle(s, r, calls, method[*pb.CompactionRequest]{
		name: "Compact", kind: state.Compact,
		decode: func(in []byte, r *pb.CompactionRequest) bool { return proto.Unmarshal(in, r) == nil },
		check:  func(*pb.CompactionRequest) error { return nil },
		needs:  func(*pb.CompactionRequest) (needs, bool) { return commit, true },
		after:  s.waitSwept,
	})
}

func needsOf(serializable bool) needs {
	if serializable {
		return nothing
	}
	return barrier
}

// readRange appends the response to r from view.
func (s *server) readRange(ctx context.Context, view *state.View, r *pb.RangeRequest, out []byte) ([]byte, error) {
	large := gate.LargeRead{Reads: s.gate.Reads, Context: ctx}
	defer large.End()
	a, pieces, err := large.Range(view, r, len(r.RangeEnd) > 0 && rpc.TakesPieces(ctx))
	if err != nil {
		return out, err
	}
	if out, err = appendExpiring(ctx, &large, view, r, s.appendHeader(out, a.Revision)); err != nil {
		return out, err
	}
	if pieces != nil {
		rpc.AnswerInPieces(ctx, pieces)
		return out, nil
	}
	return state.AppendAnswer(out, a), nil
}

func (s *server) checkTxn(r *pb.TxnRequest) error {
	return state.CheckTxn(r, s.gate.Requests().MaxTxnOps)
}

// txnNeeds returns what a transaction needs: one that only reads is not proposed.
func txnNeeds(r *pb.TxnRequest) (_ needs, blocks bool) {
	serializable := true
	for _, branch := range [][]*pb.RequestOp{r.Success, r.Failure} {
		for _, op := range branch {
			read := op.GetRequestRange()
			if read == nil {
				return commit, false
			}
			serializable = serializable && read.Serializable
		}
	}
	return needsOf(serializable), true
}

// readTxn appends the response to r, which only reads, from view.
func (s *server) readTxn(ctx context.Context, view *state.View, r *pb.TxnRequest, out []byte) ([]byte, error) {
	if access, err := s.gate.Auth.Access(ctx, view); err != nil {
		return out, err
	} else if err := access.Txn(r); err != nil {
		return out, err
	}
	cost, err := view.TxnCost(r) // its limits are for writes: a read beyond them is large, not refused
	done, err := s.gate.Reads.StartRead(ctx, err != nil || cost.Large())
	if err != nil {
		return out, err
	}
	defer done()
	release, err := s.gate.Memory.Reserve(ctx, view, r)
	if err != nil {
		return out, err
	}
	defer release()
	response, err := view.Txn(r)
	if err != nil {
		return out, err
	}
	s.fill(response.Header)
	return wire.Append(out, response)
}

// waitSwept waits until the compacted history is removed from the disk, if r asks
// for that.
func (s *server) waitSwept(ctx context.Context, r *pb.CompactionRequest) error {
	if !r.Physical {
		return nil
	}
	return s.backend.WaitSwept(ctx, state.Revision(r.Revision))
}
