package state

import (
	"bytes"
	"cmp"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/wire"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// A resolvedTxn is a transaction after its comparisons were evaluated: the operations that will
// be executed. All comparisons, also those of nested transactions, see the state before
// the transaction.
type resolvedTxn struct {
	succeeded bool
	ops       []*pb.RequestOp
	nested    []*resolvedTxn // nested[i] is ops[i] resolved, or nil if that is not a transaction
}

func resolveTxn(q *pb.TxnRequest, v mvcc.View) (*resolvedTxn, error) {
	p := &resolvedTxn{succeeded: true, ops: q.GetSuccess()}
	for _, c := range q.GetCompare() {
		ok, err := holds(c, v)
		if err != nil {
			return nil, err
		}
		if !ok {
			p.succeeded, p.ops = false, q.GetFailure()
			break
		}
	}
	for i, op := range p.ops {
		if t, ok := op.Request.(*pb.RequestOp_RequestTxn); ok {
			if p.nested == nil {
				p.nested = make([]*resolvedTxn, len(p.ops))
			}
			var err error
			if p.nested[i], err = resolveTxn(t.RequestTxn, v); err != nil {
				return nil, err
			}
		}
	}
	return p, nil
}

// holds reports whether a comparison is true for every key in its range. An empty range
// is compared like a key that does not exist: its numbers are 0, and no comparison with
// its value is true.
func holds(c *pb.Compare, v mvcc.View) (bool, error) {
	if len(c.RangeEnd) == 0 {
		return holdsFor(c, v.Get(c.Key))
	}
	empty := true
	for _, p := range v.Each(Span{Key: c.Key, End: c.RangeEnd}) {
		empty = false
		if ok, err := holdsFor(c, p); !ok || err != nil {
			return false, err
		}
	}
	if empty {
		return holdsFor(c, mvcc.Pair{})
	}
	return true, nil
}

func holdsFor(c *pb.Compare, p mvcc.Pair) (bool, error) {
	order := 0
	switch c.Target {
	case pb.Compare_VERSION:
		order = cmp.Compare(p.Version, c.GetVersion())
	case pb.Compare_CREATE:
		order = cmp.Compare(int64(p.Create), c.GetCreateRevision())
	case pb.Compare_MOD:
		order = cmp.Compare(int64(p.Mod), c.GetModRevision())
	case pb.Compare_LEASE:
		order = cmp.Compare(p.Lease, c.GetLease())
	case pb.Compare_VALUE:
		if !p.Exists() {
			return false, nil
		}
		value, err := p.Value()
		if err != nil {
			return false, err
		}
		order = bytes.Compare(value, c.GetValue())
	}
	switch c.Result {
	case pb.Compare_EQUAL:
		return order == 0, nil
	case pb.Compare_NOT_EQUAL:
		return order != 0, nil
	case pb.Compare_GREATER:
		return order > 0, nil
	case pb.Compare_LESS:
		return order < 0, nil
	}
	return true, nil
}

// each calls visit for the operations of p, including those of nested transactions,
// until it returns an error.
func (p *resolvedTxn) each(visit func(*pb.RequestOp) error) error {
	for i, op := range p.ops {
		var err error
		if p.nested != nil && p.nested[i] != nil {
			err = p.nested[i].each(visit)
		} else {
			err = visit(op)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// run executes the operations of p with do and returns the response.
func (p *resolvedTxn) run(do func(*pb.RequestOp) (*pb.ResponseOp, error)) (*pb.TxnResponse, error) {
	response := &pb.TxnResponse{
		Header:    new(pb.ResponseHeader),
		Succeeded: p.succeeded,
		Responses: make([]*pb.ResponseOp, len(p.ops)),
	}
	for i, op := range p.ops {
		if p.nested != nil && p.nested[i] != nil {
			inner, err := p.nested[i].run(do)
			if err != nil {
				return nil, err
			}
			response.Responses[i] = &pb.ResponseOp{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: inner}}
			continue
		}
		var err error
		if response.Responses[i], err = do(op); err != nil {
			return nil, err
		}
	}
	return response, nil
}

func (b *batch) encodedTxn(encoded []byte) (Outcome, error) {
	if b.txns == nil {
		b.txns = new(wire.TxnDecoder)
	}
	q, ok := b.txns.Decode(encoded)
	if !ok {
		return refuse(fault.Malformed), nil
	}
	return b.txn(q)
}

// txn applies a transaction completely or not at all.
func (b *batch) txn(q *pb.TxnRequest) (Outcome, error) {
	// Another store may have executed it: etcd overlooks that a deletion without an end covers a key that is put.
	if err := CheckTxn(q, 0); err != nil && !(b.unlimited && err == fault.DuplicateKey) {
		return refused(err)
	}
	if err := b.access.Txn(q); err != nil {
		return refused(err)
	}
	before := b.keys.View()
	if b.next.Format >= limitsFormat && !b.unlimited {
		if _, err := costOf(q, before); err != nil {
			return refused(err)
		}
	}
	p, err := resolveTxn(q, before)
	if err != nil {
		return Outcome{}, err
	}
	// A range at a compacted or future revision refuses the transaction. All members
	// must check that (S3), also those that will not execute the range because they do
	// not need the response.
	err = p.each(func(op *pb.RequestOp) error {
		switch op := op.Request.(type) {
		case *pb.RequestOp_RequestPut:
			return b.checkPut(fieldsOf(op.RequestPut), before)
		case *pb.RequestOp_RequestRange:
			if f := before.Check(op.RequestRange.Revision); f != nil {
				return f
			}
		}
		return nil
	})
	if err != nil {
		return refused(err)
	}

	b.recordBranches(p)
	var response *pb.TxnResponse
	if b.needsOutcomes {
		response, err = p.run(b.do)
	} else {
		err = p.each(func(op *pb.RequestOp) error { _, err := b.do(op); return err })
	}
	if err != nil {
		return Outcome{}, err
	}

	o := Outcome{Events: b.seal()}
	if b.needsOutcomes {
		response.Header.Revision = int64(b.keys.Revision())
		o.Response = response
	}
	return o, nil
}

// do executes one operation of a transaction. A range sees the changes of the operations
// before it.
func (b *batch) do(op *pb.RequestOp) (*pb.ResponseOp, error) {
	switch op := op.Request.(type) {
	case *pb.RequestOp_RequestPut:
		prev, err := b.doPut(fieldsOf(op.RequestPut))
		if err != nil || !b.needsOutcomes {
			return nil, err
		}
		return putResponseOp(prev, b.keys.View().Revision), nil

	case *pb.RequestOp_RequestDeleteRange:
		response, err := b.doDelete(op.RequestDeleteRange)
		if err != nil || !b.needsOutcomes {
			return nil, err
		}
		response.Header = header(b.keys.View().Revision)
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: response}}, nil

	case *pb.RequestOp_RequestRange:
		if !b.needsOutcomes {
			return nil, nil
		}
		return rangeResponse(op.RequestRange, b.keys.View())
	}
	panic("state: unknown operation in a transaction that was checked")
}

// putResponseOp returns the response to a put in a transaction. Its four parts share one allocation.
func putResponseOp(prev *mvccpb.KeyValue, at Revision) *pb.ResponseOp {
	r := new(struct {
		op   pb.ResponseOp
		kind pb.ResponseOp_ResponsePut
		putResponse
	})
	r.header.Revision, r.response.Header, r.response.PrevKv = int64(at), &r.header, prev
	r.op.Response, r.kind.ResponsePut = &r.kind, &r.response
	return &r.op
}

func rangeResponse(q *pb.RangeRequest, v mvcc.View) (*pb.ResponseOp, error) {
	reply, err := v.Range(q, nil)
	if err != nil {
		return nil, err
	}
	response := Decode(reply)
	response.Header = header(v.Revision)
	return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: response}}, nil
}
