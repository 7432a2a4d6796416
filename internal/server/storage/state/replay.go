package state

import (
	"encoding/binary"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/wire"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// replayBytesMax limits the pairs that a replay reads, since no memory was reserved for them.
const replayBytesMax = 16 << 20

// A replay reproduces the response of a command from its request, its record and the history of the keys (R4). Its
// methods return a fault if that is impossible.
type replay struct {
	keys   mvcc.View
	access Access
	budget budget
	facts  []byte // the unread part of the record

	before, after Revision // the revisions before and after the command
	written       []Span   // what the operations so far have changed
	remaining     []Span   // what the remaining operations of a transaction may change

	puts    []*pb.PutRequest // among the operations so far
	changes int32            // how many keys those operations have put and deleted
}

// replays has a function for each kind of command that may have an ID.
var replays = [256]func(r *replay, request []byte) (proto.Message, error){
	Put:         replayed((*replay).put),
	DeleteRange: replayed((*replay).deleteRange),
	Txn:         replayed((*replay).txn),
	enqueueKind: replayed((*replay).enqueue),
	claimKind:   replayed((*replay).claim),
	addKind:     replayed((*replay).addJobs),
	advanceKind: replayed((*replay).advance),
	LeaseGrant: func(r *replay, _ []byte) (proto.Message, error) {
		return &pb.LeaseGrantResponse{Header: header(r.after), ID: r.fact(), TTL: r.fact()}, nil
	},
	LeaseRevoke: func(r *replay, _ []byte) (proto.Message, error) {
		return &pb.LeaseRevokeResponse{Header: header(r.after)}, nil
	},
}

// replayed returns a function of replays that decodes its request first.
func replayed[Q, R proto.Message](f func(*replay, Q) (R, error)) func(*replay, []byte) (proto.Message, error) {
	return func(r *replay, request []byte) (proto.Message, error) {
		var none Q
		q := none.ProtoReflect().New().Interface()
		if !wire.Decode(request, q) {
			return nil, fault.Malformed
		}
		return f(r, q.(Q))
	}
}

// newReplay returns the replay of a record, which begins with its revision.
func newReplay(b *batch, changed bool, record []byte) *replay {
	r := &replay{keys: b.keys.View(), access: b.access, budget: budget{keys: TxnKeysMax, bytes: replayBytesMax}, facts: record}
	r.after = Revision(r.fact())
	r.before = r.after
	if changed {
		r.before--
	}
	return r
}

// fact returns the next number of the record, or 0 at its end.
func (r *replay) fact() int64 {
	n, size := binary.Uvarint(r.facts)
	r.facts = r.facts[max(size, 0):]
	return int64(n)
}

// header returns the header of the current operation.
func (r *replay) header() *pb.ResponseHeader {
	if len(r.written) > 0 {
		return header(r.after)
	}
	return header(r.before)
}

// read returns the result that a range had at the current operation. It changes the revision in q.
func (r *replay) read(q *pb.RangeRequest) (*pb.RangeResponse, error) {
	span := Span{Key: q.Key, End: q.RangeEnd}
	overlaps := func(s Span) bool { return s.Contains(span.Key) || span.Contains(s.Key) }
	switch {
	case q.Revision > 0:
	case !slices.ContainsFunc(r.written, overlaps):
		q.Revision = int64(r.before)
	case !slices.ContainsFunc(r.remaining, overlaps):
		q.Revision = int64(r.after)
	default:
		return r.readMidway(q)
	}
	if r.access.Read(q.Key, q.RangeEnd) != nil || !r.budget.read(q, r.keys) {
		return nil, fault.ResponseGone
	}
	answer, err := r.keys.Range(q, nil)
	response := Decode(answer)
	response.Header = r.header()
	return response, err
}

// readMidway is read for a range that the transaction changes both before and after the current operation.
func (r *replay) readMidway(q *pb.RangeRequest) (*pb.RangeResponse, error) {
	whole := &pb.RangeRequest{
		Key: q.Key, RangeEnd: q.RangeEnd, Revision: int64(r.before), KeysOnly: q.KeysOnly || q.CountOnly, SortTarget: q.SortTarget,
	}
	if r.access.Read(q.Key, q.RangeEnd) != nil || !r.budget.read(whole, r.keys) {
		return nil, fault.ResponseGone
	}
	var keys [][]byte
	for _, put := range r.puts {
		if (Span{Key: q.Key, End: q.RangeEnd}).Contains(put.Key) {
			if !r.budget.spend(1, int64(len(put.Key)+len(put.Value))) {
				return nil, fault.ResponseGone
			}
			keys = append(keys, put.Key)
		}
	}
	answer, err := r.keys.RangeBefore(q, mvcc.Position{Main: r.after, Sub: r.changes}, keys)
	if errors.Is(err, mvcc.ErrOvertaken) {
		return nil, fault.ResponseGone
	}
	response := Decode(answer)
	response.Header = r.header()
	return response, err
}

func (r *replay) put(q *pb.PutRequest) (*pb.PutResponse, error) {
	response := &pb.PutResponse{Header: header(r.after)}
	if q.PrevKv {
		previous, err := r.read(&pb.RangeRequest{Key: q.Key})
		if err != nil {
			return nil, err
		}
		if len(previous.Kvs) > 0 {
			response.PrevKv = previous.Kvs[0]
		}
	}
	r.written = append(r.written, Span{Key: q.Key})
	r.puts = append(r.puts, q)
	r.changes++
	return response, nil
}

func (r *replay) deleteRange(q *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	deleted := r.fact()
	if deleted == 0 {
		return &pb.DeleteRangeResponse{Header: r.header()}, nil
	}
	response := &pb.DeleteRangeResponse{Header: header(r.after), Deleted: deleted}
	if q.PrevKv {
		previous, err := r.read(&pb.RangeRequest{Key: q.Key, RangeEnd: q.RangeEnd})
		if err != nil {
			return nil, err
		}
		response.PrevKvs = previous.Kvs
	}
	r.written = append(r.written, Span{Key: q.Key, End: q.RangeEnd})
	r.changes += int32(deleted)
	return response, nil
}

func (r *replay) txn(q *pb.TxnRequest) (*pb.TxnResponse, error) {
	if err := CheckTxn(q, 0); err != nil {
		return nil, err
	}
	response, err := r.resolve(q).run(r.do)
	if err != nil {
		return nil, err
	}
	response.Header = header(r.after)
	return response, nil
}

// resolve returns the branches that batch.recordBranches has recorded, and adds its writes to r.remaining.
func (r *replay) resolve(q *pb.TxnRequest) *resolvedTxn {
	p := &resolvedTxn{succeeded: r.fact() != 0, ops: q.GetFailure()}
	if p.succeeded {
		p.ops = q.GetSuccess()
	}
	p.nested = make([]*resolvedTxn, len(p.ops))
	for i, op := range p.ops {
		switch op := op.Request.(type) {
		case *pb.RequestOp_RequestTxn:
			p.nested[i] = r.resolve(op.RequestTxn)
		case *pb.RequestOp_RequestPut:
			r.remaining = append(r.remaining, Span{Key: op.RequestPut.Key})
		case *pb.RequestOp_RequestDeleteRange:
			r.remaining = append(r.remaining, Span{Key: op.RequestDeleteRange.Key, End: op.RequestDeleteRange.RangeEnd})
		}
	}
	return p
}

// do replays one operation of a transaction.
func (r *replay) do(op *pb.RequestOp) (*pb.ResponseOp, error) {
	switch op := op.Request.(type) {
	case *pb.RequestOp_RequestPut:
		response, err := r.put(op.RequestPut)
		r.remaining = r.remaining[1:]
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponsePut{ResponsePut: response}}, err
	case *pb.RequestOp_RequestDeleteRange:
		response, err := r.deleteRange(op.RequestDeleteRange)
		r.remaining = r.remaining[1:]
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: response}}, err
	}
	response, err := r.read(op.GetRequestRange())
	return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: response}}, err
}
