package commandpb

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// replicaField marks a read replica, as witnessField marks a witness. Programs that do not know the field see a
// learner.
var replicaField = protowire.AppendVarint(protowire.AppendTag(nil, 1001, protowire.VarintType), 1)

// MarkReplica marks a member as a read replica.
func MarkReplica(m *pb.Member) { m.ProtoReflect().SetUnknown(replicaField) }

// IsReplica reports whether a member is marked as a read replica.
func IsReplica(m *pb.Member) bool { return bytes.Equal(m.ProtoReflect().GetUnknown(), replicaField) }
