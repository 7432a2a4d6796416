package gate

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
)

// removedMember is a member that the cluster has removed.
type removedMember struct{ Backend }

func (removedMember) Status() memberinfo.Status { return memberinfo.Status{Removed: true} }

// A client takes a hand-back as proof that its call had no effect.
func TestIfRemoved_HandsBackNoCallThatMayHaveWritten(t *testing.T) {
	h := &HandBack{backend: removedMember{}}
	ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs(extension.HandBackHeader, "true", "hasleader", "true"))
	for _, c := range []struct {
		method  string
		request any
		want    error
	}{
		{pb.KV_Range_FullMethodName, new(pb.RangeRequest), fault.HandedBack},
		{pb.KV_Put_FullMethodName, new(pb.PutRequest), fault.Stopped},
		{queuepb.Queues_Enqueue_FullMethodName, new(queuepb.PutRequest), fault.Stopped},
		{queuepb.Queues_Claim_FullMethodName, new(queuepb.ClaimRequest), fault.Stopped},
	} {
		m := &Method{name: c.method, rule: ruleOf(c.method)}
		if err := h.ifRemoved(ctx, m, func() any { return c.request }, fault.Stopped); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", c.method, err, c.want)
		}
	}
}
