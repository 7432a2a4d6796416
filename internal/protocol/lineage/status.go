package lineage

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// statusField is a field that etcd's StatusResponse does not have. Clients that do not know it ignore it, and
// proxies pass it on.
const statusField = 1000

// AddToStatus adds a lineage to the response of the RPC Status, unless its ID is unknown.
func AddToStatus(r *pb.StatusResponse, l Lineage) {
	if l.ID.IsZero() {
		return
	}
	m := r.ProtoReflect()
	m.SetUnknown(protowire.AppendBytes(protowire.AppendTag(m.GetUnknown(), statusField, protowire.BytesType),
		l.Append(nil)))
}

// OfStatus returns the lineage in the response of the RPC Status. It returns the zero value for etcd, for earlier
// versions of kvorum, and for a cluster that has no history ID yet. r may be nil.
func OfStatus(r *pb.StatusResponse) Lineage {
	if r == nil {
		return Lineage{}
	}
	for b := r.ProtoReflect().GetUnknown(); len(b) > 0; {
		number, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			break
		}
		if number == statusField && kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(b)
			value, _ := protowire.ConsumeBytes(b[tag:])
			l, _ := Parse(value) // a damaged one is unknown
			return l
		}
		b = b[n:]
	}
	return Lineage{}
}
