package kvstore

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// WithQuotaReserve returns the context of writes that may exceed the quota of their prefix by a small reserve.
func WithQuotaReserve(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, extension.ReserveHeader, "1")
}
