package proxy

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/proxy/namespace"
	"github.com/kvorum/kvorum/internal/transport/rpc"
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
	request := new(pb.RangeRequest)
	if err := proto.Unmarshal(in, request); err != nil {
		return nil, nil, status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	if err := f.namespace.Request(request); err != nil {
		return nil, nil, err
	}
	encoded, err := proto.Marshal(request)
	if err != nil {
		return nil, nil, err
	}
	var response mem.BufferSlice
	release, err := f.up.invokeRange(f.up.outgoing(ctx), raw(encoded), &response, grpc.ForceCodecV2(codec{}))
	if err != nil {
		return nil, nil, err
	}
	if response, err = rewriteRange(f.namespace, response); err != nil {
		if release != nil {
			release()
		}
		return nil, nil, status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return response, release, nil
}

// frameBytes is the size of the buffers in which gRPC receives a message.
const frameBytes = 16 << 10

// rewriteRange removes a namespace from the keys of an encoded range response, which it frees. Any sequence of whole
// fields is a valid message, so it decodes a few at a time, and the result reuses the buffers that it has read.
func rewriteRange(ns namespace.Prefix, response mem.BufferSlice) (rewritten mem.BufferSlice, err error) {
	r := response.Reader()
	defer r.Close()
	response.Free()
	var fields []byte
	for r.Remaining() > 0 {
		for fields = fields[:0]; r.Remaining() > 0 && len(fields) < 16*frameBytes; {
			if fields, err = appendField(fields, r); err != nil {
				return nil, err
			}
		}
		var part pb.RangeResponse
		if err := proto.Unmarshal(fields, &part); err != nil {
			return nil, err
		}
		ns.Response(&part)
		if fields, err = (proto.MarshalOptions{}).MarshalAppend(fields[:0], &part); err != nil {
			return nil, err
		}
		for frame := range slices.Chunk(fields, frameBytes) {
			rewritten = append(rewritten, mem.Copy(frame, mem.DefaultBufferPool()))
		}
	}
	return rewritten, nil
}

// appendField appends the next field of a message. Only fields with a length can be large, and they come first in a
// range response. So at any other field, it appends the rest of the message.
func appendField(out []byte, r *mem.Reader) ([]byte, error) {
	tag, err := binary.ReadUvarint(r)
	if err != nil {
		return nil, err
	}
	out = protowire.AppendVarint(out, tag)
	if _, kind := protowire.DecodeTag(tag); kind != protowire.BytesType {
		return appendFrom(out, r, r.Remaining()), nil
	}
	length, err := binary.ReadUvarint(r)
	if err != nil || length > uint64(r.Remaining()) {
		return nil, errors.New("a field has an invalid length")
	}
	return appendFrom(protowire.AppendVarint(out, length), r, int(length)), nil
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
