//go:build process

package compat

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// isHistoryField reports whether a message is a status whose only unknown field is the history ID, which kvorum adds.
func isHistoryField(r protoreflect.Message) bool {
	var received, again pb.StatusResponse
	if r.Descriptor().FullName() != received.ProtoReflect().Descriptor().FullName() {
		return false
	}
	received.ProtoReflect().SetUnknown(r.GetUnknown())
	lineage.AddToStatus(&again, lineage.OfStatus(&received))
	return bytes.Equal(again.ProtoReflect().GetUnknown(), r.GetUnknown())
}
