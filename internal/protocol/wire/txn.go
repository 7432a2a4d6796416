package wire

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// nestedMax is the maximum depth of nested messages in package proto.
const nestedMax = 10000

// Txn decodes a TxnRequest.
func Txn(b []byte, m *pb.TxnRequest) bool { return new(txnParts).txn(b, m, nestedMax) }

// ComparedKey returns the key of the first comparison in an encoded TxnRequest, or nil. It does not validate the
// request.
func ComparedKey(b []byte) []byte { return firstBlock(firstBlock(b, 1), 3) }

// TxnDecoder decodes one transaction after another into the same memory.
type TxnDecoder struct {
	request pb.TxnRequest
	parts   txnParts
}

// Decode is like Txn. The request is valid until the next call.
func (d *TxnDecoder) Decode(b []byte) (*pb.TxnRequest, bool) {
	*d = TxnDecoder{}
	return &d.request, d.parts.txn(b, &d.request, nestedMax)
}

// txnParts has room for the most common transaction, which would otherwise need eleven allocations: it compares a
// revision, and then puts or reads one key.
type txnParts struct {
	comparison       spare[element[pb.Compare]]
	revision         spare[pb.Compare_ModRevision]
	success, failure spare[element[pb.RequestOp]]
	putOp            spare[pb.RequestOp_RequestPut]
	put              spare[pb.PutRequest]
	readOp           spare[pb.RequestOp_RequestRange]
	read             spare[pb.RangeRequest]
}

// spare saves the allocation of one T.
type spare[T any] struct {
	value T
	taken bool
}

// take returns a pointer to an unused zero value.
func (s *spare[T]) take() *T {
	if s.taken {
		return new(T)
	}
	s.taken = true
	return &s.value
}

// element is a message of a repeated field, with room for a list that contains only this message.
type element[T any] struct {
	message T
	list    [1]*T
}

// appendTo adds the message to a list, and returns it.
func (e *element[T]) appendTo(list *[]*T) *T {
	if *list == nil {
		*list = e.list[:0]
	}
	*list = append(*list, &e.message)
	return &e.message
}

func (p *txnParts) txn(b []byte, m *pb.TxnRequest, depth int) bool {
	if depth--; depth < 0 {
		return false
	}
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case field(1, block):
			c := p.comparison.take().appendTo(&m.Compare)
			r.nested(func(b []byte) bool { return depth > 0 && p.compare(b, c) })
		case field(2, block):
			op := p.success.take().appendTo(&m.Success)
			r.nested(func(b []byte) bool { return p.requestOp(b, op, depth) })
		case field(3, block):
			op := p.failure.take().appendTo(&m.Failure)
			r.nested(func(b []byte) bool { return p.requestOp(b, op, depth) })
		default:
			r.skip()
		}
	}
	return r.ok()
}

func (p *txnParts) compare(b []byte, m *pb.Compare) bool {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case field(1, varint):
			m.Result = pb.Compare_CompareResult(r.uint())
		case field(2, varint):
			m.Target = pb.Compare_CompareTarget(r.uint())
		case field(3, block):
			m.Key = r.bytes()
		case field(4, varint):
			m.TargetUnion = &pb.Compare_Version{Version: r.int()}
		case field(5, varint):
			m.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: r.int()}
		case field(6, varint):
			target := p.revision.take()
			m.TargetUnion, target.ModRevision = target, r.int()
		case field(7, block):
			m.TargetUnion = &pb.Compare_Value{Value: r.bytes()}
		case field(8, varint):
			m.TargetUnion = &pb.Compare_Lease{Lease: r.int()}
		case field(64, block):
			m.RangeEnd = r.bytes()
		default:
			r.skip()
		}
	}
	return r.ok()
}

// requestOp decodes a RequestOp. As in any oneof, repeated fields of one kind are merged, and otherwise the last kind
// wins.
func (p *txnParts) requestOp(b []byte, m *pb.RequestOp, depth int) bool {
	if depth--; depth < 0 {
		return false
	}
	leaf := depth > 0 // there is room for a message in this one
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case field(1, block):
			op, ok := m.Request.(*pb.RequestOp_RequestRange)
			if !ok {
				op = p.readOp.take()
				m.Request, op.RequestRange = op, p.read.take()
			}
			r.nested(func(b []byte) bool { return leaf && Range(b, op.RequestRange) })
		case field(2, block):
			op, ok := m.Request.(*pb.RequestOp_RequestPut)
			if !ok {
				op = p.putOp.take()
				m.Request, op.RequestPut = op, p.put.take()
			}
			r.nested(func(b []byte) bool { return leaf && Put(b, op.RequestPut) })
		case field(3, block):
			op, ok := m.Request.(*pb.RequestOp_RequestDeleteRange)
			if !ok {
				op = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: new(pb.DeleteRangeRequest)}
				m.Request = op
			}
			r.nested(func(b []byte) bool { return leaf && DeleteRange(b, op.RequestDeleteRange) })
		case field(4, block):
			op, ok := m.Request.(*pb.RequestOp_RequestTxn)
			if !ok {
				op = &pb.RequestOp_RequestTxn{RequestTxn: new(pb.TxnRequest)}
				m.Request = op
			}
			r.nested(func(b []byte) bool { return p.txn(b, op.RequestTxn, depth) })
		default:
			r.skip()
		}
	}
	return r.ok()
}
