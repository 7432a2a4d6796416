package proxy

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// invoke calls a member for the client of ctx, and passes on whether the member has honored the client's request ID.
func (f *forwarder) invoke(ctx context.Context, path string, in, out any, o ...grpc.CallOption) error {
	if id, _ := rpc.Header(ctx, requestid.Header); id == "" {
		return f.up.Invoke(ctx, path, in, out, o...)
	}
	var header metadata.MD
	err := f.up.Invoke(ctx, path, in, out, append(o, grpc.Header(&header))...)
	if result := header[extension.ResultHeader]; result != nil {
		honored := metadata.MD{extension.ResultHeader: result}
		honored.Set(extension.ScopeHeader, header[extension.ScopeHeader]...)
		_ = grpc.SetHeader(ctx, honored) // the client may have left
	}
	return err
}
