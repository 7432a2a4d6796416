package commandpb

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// witnessField is a field that etcd's Member does not have, with the value true. It marks a witness, a member that
// votes and has no data. Programs that do not know the field see an ordinary member.
var witnessField = protowire.AppendVarint(protowire.AppendTag(nil, 1000, protowire.VarintType), 1)

// MarkWitness marks a member as a witness.
func MarkWitness(m *pb.Member) { m.ProtoReflect().SetUnknown(witnessField) }

// IsWitness reports whether a member is marked as a witness.
func IsWitness(m *pb.Member) bool { return bytes.Equal(m.ProtoReflect().GetUnknown(), witnessField) }
