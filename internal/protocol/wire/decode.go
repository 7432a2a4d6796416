package wire

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// The functions below decode b into a message and report whether b is valid. The
// message should be empty: fields that are not in b keep their values.

// Decode decodes any message.
func Decode(b []byte, m proto.Message) bool {
	switch m := m.(type) {
	case *pb.DeleteRangeRequest:
		return DeleteRange(b, m)
	case *pb.TxnRequest:
		return Txn(b, m)
	}
	return proto.Unmarshal(b, m) == nil
}

// Range decodes a RangeRequest.
func Range(b []byte, m *pb.RangeRequest) bool {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case field(1, block):
			m.Key = r.bytes()
		case field(2, block):
			m.RangeEnd = r.bytes()
		case field(3, varint):
			m.Limit = r.int()
		case field(4, varint):
			m.Revision = r.int()
		case field(5, varint):
			m.SortOrder = pb.RangeRequest_SortOrder(r.uint())
		case field(6, varint):
			m.SortTarget = pb.RangeRequest_SortTarget(r.uint())
		case field(7, varint):
			m.Serializable = r.bool()
		case field(8, varint):
			m.KeysOnly = r.bool()
		case field(9, varint):
			m.CountOnly = r.bool()
		case field(10, varint):
			m.MinModRevision = r.int()
		case field(11, varint):
			m.MaxModRevision = r.int()
		case field(12, varint):
			m.MinCreateRevision = r.int()
		case field(13, varint):
			m.MaxCreateRevision = r.int()
		default:
			r.skip()
		}
	}
	return r.ok()
}

// Put decodes a PutRequest.
func Put(b []byte, m *pb.PutRequest) bool {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case field(1, block):
			m.Key = r.bytes()
		case field(2, block):
			m.Value = r.bytes()
		case field(3, varint):
			m.Lease = r.int()
		case field(4, varint):
			m.PrevKv = r.bool()
		case field(5, varint):
			m.IgnoreValue = r.bool()
		case field(6, varint):
			m.IgnoreLease = r.bool()
		default:
			r.skip()
		}
	}
	return r.ok()
}

// PutKey returns the first key in an encoded PutRequest, or nil. It does not validate the request.
func PutKey(b []byte) []byte { return firstBlock(b, 1) }

// firstBlock returns the bytes of the first occurrence of a field, or nil.
func firstBlock(b []byte, number tag) []byte {
	for r := (reader{b: b}); r.next(); r.skip() {
		if r.tag == field(number, block) {
			return r.bytes()
		}
	}
	return nil
}

// DeleteRange decodes a DeleteRangeRequest.
func DeleteRange(b []byte, m *pb.DeleteRangeRequest) bool {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case field(1, block):
			m.Key = r.bytes()
		case field(2, block):
			m.RangeEnd = r.bytes()
		case field(3, varint):
			m.PrevKv = r.bool()
		default:
			r.skip()
		}
	}
	return r.ok()
}

// nested calls decode for a field that holds an embedded message.
func (r *reader) nested(decode func([]byte) bool) {
	if b := r.bytes(); !r.bad && !decode(b) {
		r.bad = true
	}
}

// KeepAlive decodes a LeaseKeepAliveRequest.
func KeepAlive(b []byte, m *pb.LeaseKeepAliveRequest) bool {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case field(1, varint):
			m.ID = r.int()
		default:
			r.skip()
		}
	}
	return r.ok()
}

// Watch decodes a WatchRequest. Of two requests in one the last counts; of the
// same kind, the second adds to the first.
func Watch(b []byte, m *pb.WatchRequest) bool {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case field(1, block):
			q, ok := m.RequestUnion.(*pb.WatchRequest_CreateRequest)
			if !ok {
				q = &pb.WatchRequest_CreateRequest{CreateRequest: new(pb.WatchCreateRequest)}
				m.RequestUnion = q
			}
			r.nested(func(b []byte) bool { return watchCreate(b, q.CreateRequest) })
		case field(2, block):
			q, ok := m.RequestUnion.(*pb.WatchRequest_CancelRequest)
			if !ok {
				q = &pb.WatchRequest_CancelRequest{CancelRequest: new(pb.WatchCancelRequest)}
				m.RequestUnion = q
			}
			r.nested(func(b []byte) bool { return watchCancel(b, q.CancelRequest) })
		case field(3, block):
			if _, ok := m.RequestUnion.(*pb.WatchRequest_ProgressRequest); !ok {
				m.RequestUnion = &pb.WatchRequest_ProgressRequest{ProgressRequest: new(pb.WatchProgressRequest)}
			}
			r.nested(nothing)
		default:
			r.skip()
		}
	}
	return r.ok()
}

func watchCreate(b []byte, m *pb.WatchCreateRequest) bool {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case field(1, block):
			m.Key = r.bytes()
		case field(2, block):
			m.RangeEnd = r.bytes()
		case field(3, varint):
			m.StartRevision = r.int()
		case field(4, varint):
			m.ProgressNotify = r.bool()
		case field(5, varint):
			m.Filters = append(m.Filters, pb.WatchCreateRequest_FilterType(r.uint()))
		case field(5, block): // packed encoding
			all := reader{b: r.bytes()}
			for len(all.b) > 0 && !all.bad {
				m.Filters = append(m.Filters, pb.WatchCreateRequest_FilterType(all.uint()))
			}
			r.bad = r.bad || all.bad
		case field(6, varint):
			m.PrevKv = r.bool()
		case field(7, varint):
			m.WatchId = r.int()
		case field(8, varint):
			m.Fragment = r.bool()
		default:
			r.skip()
		}
	}
	return r.ok()
}

func watchCancel(b []byte, m *pb.WatchCancelRequest) bool {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case field(1, varint):
			m.WatchId = r.int()
		default:
			r.skip()
		}
	}
	return r.ok()
}

// nothing decodes a message without fields.
func nothing(b []byte) bool {
	r := reader{b: b}
	for r.next() {
		r.skip()
	}
	return r.ok()
}
