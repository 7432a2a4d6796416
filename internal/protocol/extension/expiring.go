package extension

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// This file extends the RPC Range, so that a client can learn which keys have a TTL of the v2 API. etcd's
// messages cannot express that.
//
// A client sends ExpiringHeader with an unsorted, unfiltered request that has a range end. The response then has an
// additional field with one bit for each key. Proxies pass on both; etcd ignores the header.

// expiringField is a number that RangeResponse does not use.
const expiringField = 1000

// ExpiringSet contains positions in RangeResponse.Kvs.
type ExpiringSet []byte

// Add adds a position.
func (s *ExpiringSet) Add(i int) {
	for len(*s) <= i/8 {
		*s = append(*s, 0)
	}
	(*s)[i/8] |= 1 << (i % 8)
}

// Has reports whether the set contains a position.
func (s ExpiringSet) Has(i int) bool { return i/8 < len(s) && s[i/8]&(1<<(i%8)) != 0 }

// Append adds the set to an encoded RangeResponse, unless it is empty.
func (s ExpiringSet) Append(response []byte) []byte {
	if len(s) == 0 {
		return response
	}
	return protowire.AppendBytes(protowire.AppendTag(response, expiringField, protowire.BytesType), s)
}

// ExpiringOf returns the set in a response.
func ExpiringOf(r *pb.RangeResponse) ExpiringSet {
	for b := r.ProtoReflect().GetUnknown(); len(b) > 0; {
		number, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			break
		}
		if number == expiringField && kind == protowire.BytesType {
			set, _ := protowire.ConsumeBytes(b[protowire.SizeTag(expiringField):])
			return set
		}
		b = b[n:]
	}
	return nil
}
