package rpc

import (
	"context"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
)

func TestLastHeader_CopiesNothingForACallWithARequestID(t *testing.T) {
	md := metadata.Pairs(extension.HandBackHeader, "true", extension.HandBackHeader, "false")
	call := &stream{head: &head{md: md}, requestID: "id"}
	for _, ctx := range []context.Context{call, metadata.NewIncomingContext(t.Context(), md)} {
		if last, absent := LastHeader(ctx, extension.HandBackHeader), LastHeader(ctx, extension.UrgentHeader); last != "false" || absent != "" {
			t.Errorf("%T: the last value is %q, and that of a missing field is %q", ctx, last, absent)
		}
	}
	if n := testing.AllocsPerRun(10, func() { LastHeader(call, extension.HandBackHeader) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
