package coord

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/format/requestid"
)

// IdempotencyKey is the request header of the routes that call Request.WriteContext.
var IdempotencyKey = Text("Idempotency-Key", "Unique text. Repetitions with it are not executed, and get the first outcome.")

// WriteContext returns the context for the one write that carries the request's Idempotency-Key, if it has any. That
// write must be the same for each repetition of the request.
func (r *Request) WriteContext() context.Context {
	id := r.Header.Get(requestid.Header)
	if id == "" {
		return r.Context()
	}
	return metadata.AppendToOutgoingContext(r.Context(), requestid.Header, requestid.FromHTTP(id))
}
