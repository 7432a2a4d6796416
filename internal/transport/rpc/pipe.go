package rpc

import (
	"context"
	"math"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
)

// Pipe is a listener for clients in the same process. They connect through memory,
// in clear text, whatever the ports of the server require.
type Pipe struct{ *bufconn.Listener }

// NewPipe returns a Pipe, to be served like any other listener.
func NewPipe() Pipe { return Pipe{bufconn.Listen(1 << 20)} }

// Connect returns a connection to the server behind the pipe.
func (p Pipe) Connect() (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///inside", p.DialOptions()...)
}

// DialOptions make a gRPC client connect through the pipe, whatever its target is.
func (p Pipe) DialOptions() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return p.DialContext(ctx) }),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)),
	}
}

// Accept waits for the next client.
func (p Pipe) Accept() (net.Conn, error) {
	c, err := p.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return pipeConn{c}, nil
}

// pipeConn is a connection that many clients share. The limits for the memory of one
// connection do not apply to it, only HeldBytesMax.
type pipeConn struct{ net.Conn }
