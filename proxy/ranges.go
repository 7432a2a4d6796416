package proxy

import (
	"bytes"
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/rpc"
)

// slowReadTime is how long the client of a large range may delay other large ranges. After that, its response counts
// only toward the limit for unread responses.
const slowReadTime = time.Second

// headerBytesMax is enough of a response to contain its header.
const headerBytesMax = 256

// forwardRange forwards a range and appends the response to out. A large response stays in the buffers in which it
// was received, and each of them is reused as soon as it has been sent.
func (f *forwarder) forwardRange(ctx context.Context, in, out []byte) ([]byte, error) {
	read := f.readRange
	if f.namespace != "" {
		read = f.readRewrittenRange
	}
	buffers, release, err := read(ctx, in)
	if err != nil {
		return nil, err
	}
	rest := buffers.Reader()
	buffers.Free() // The reader has its own references.
	begin := len(out)
	if release != nil && rest.Remaining() > headerBytesMax && rpc.TakesPieces(ctx) {
		out = appendFrom(out, rest, headerBytesMax)
		rpc.AnswerInPieces(ctx, &rangePieces{rest, rest.Remaining(), release, time.AfterFunc(slowReadTime, release)})
	} else {
		out = appendFrom(out, rest, rest.Remaining())
		rest.Close()
		if release != nil {
			release()
		}
	}
	f.observeRevision(out[begin:])
	return out, nil
}

// readRange returns an encoded response. See invokeRange for release.
func (f *forwarder) readRange(ctx context.Context, in []byte) (response mem.BufferSlice, release func(), err error) {
	// The response is not decoded, so it takes less memory than a member would estimate. invokeRange limits its size.
	ctx = metadata.NewOutgoingContext(ctx, forwardMetadata(ctx))
	request := raw(bytes.Clone(in)) // The transport may retain it after the call.
	release, err = f.up.invokeRange(ctx, request, &response, grpc.ForceCodecV2(codec{}))
	return response, release, err
}

// readRewrittenRange is readRange within a namespace.
func (f *forwarder) readRewrittenRange(ctx context.Context, in []byte) (mem.BufferSlice, func(), error) {
	request, response := new(pb.RangeRequest), new(pb.RangeResponse)
	if err := proto.Unmarshal(in, request); err != nil {
		return nil, nil, status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	if err := f.namespace.Request(request); err != nil {
		return nil, nil, err
	}
	release, err := f.up.invokeRange(f.up.outgoing(ctx), request, response)
	if err != nil {
		return nil, nil, err
	}
	f.namespace.Response(response)
	encoded, err := proto.Marshal(response)
	if err != nil && release != nil {
		release()
	}
	return mem.BufferSlice{mem.SliceBuffer(encoded)}, release, err
}

// appendFrom appends the next n bytes of r, which must have that many.
func appendFrom(out []byte, r *mem.Reader, n int) []byte {
	out = slices.Grow(out, n)
	n, _ = r.Read(out[len(out) : len(out)+n])
	return out[:len(out)+n]
}

// rangePieces implements rpc.Pieces for the rest of a large range.
type rangePieces struct {
	rest    *mem.Reader
	size    int
	release func()      // may be called more than once
	slow    *time.Timer // calls release
}

func (p *rangePieces) Bytes() int { return p.size }
func (p *rangePieces) Held() int  { return p.size }

func (p *rangePieces) Next(out []byte) ([]byte, error) {
	return appendFrom(out, p.rest, min(p.rest.Remaining(), max(cap(out)-len(out), 1))), nil
}

func (p *rangePieces) Close() {
	p.rest.Close()
	p.slow.Stop()
	p.release()
}
