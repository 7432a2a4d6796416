package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// list reads all objects of a resource at a revision (0: the current one), in pages of limit objects (0: all at once),
// and returns the revision.
func list(ctx context.Context, conn grpc.ClientConnInterface, r *resource, revision, limit int64) (int64, error) {
	request := &pb.RangeRequest{Key: []byte(r.prefix), RangeEnd: []byte(r.end()), Revision: revision, Limit: limit}
	var stored, received int64
	for read := streamPage; ; {
		p, err := read(ctx, conn, request)
		if status.Code(err) == codes.Unimplemented {
			read, request.Limit = unaryPage, pageSize
			p, err = read(ctx, conn, request)
		}
		if err != nil {
			return 0, fmt.Errorf("list %s: %w", r.prefix, err)
		}
		stored, received = cmp.Or(stored, p.count), received+p.objects
		request.Revision = cmp.Or(request.Revision, p.revision)
		if p.objects > 0 && p.more {
			request.Key = append(p.lastKey, 0)
			continue
		}
		if received != stored || received == 0 || request.Revision == 0 {
			return 0, fmt.Errorf("list %s: received %d of %d objects at revision %d", r.prefix, received, stored, request.Revision)
		}
		return request.Revision, nil
	}
}

var listOptions = []grpc.CallOption{grpc.ForceCodecV2(pageCodec{}), grpc.MaxCallRecvMsgSize(math.MaxInt32)}

// streamPage reads a page with RangeStream, no faster than an API server.
func streamPage(ctx context.Context, conn grpc.ClientConnInterface, request *pb.RangeRequest) (*page, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, pb.KV_RangeStream_FullMethodName, listOptions...)
	if err != nil {
		return nil, err
	}
	_ = stream.SendMsg(request) // RecvMsg returns the reason of a failure
	p := &page{streamed: true, began: time.Now()}
	for err == nil {
		p.pace(ctx)
		err = stream.RecvMsg(p)
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return p, err
}

// unaryPage is streamPage for stores without RangeStream.
func unaryPage(ctx context.Context, conn grpc.ClientConnInterface, request *pb.RangeRequest) (*page, error) {
	p := &page{began: time.Now()}
	err := conn.Invoke(ctx, pb.KV_Range_FullMethodName, request, p, listOptions...)
	p.pace(ctx)
	return p, err
}

// page summarizes the responses to a range request.
type page struct {
	streamed bool // the responses are those of RangeStream
	began    time.Time

	bytes, objects  int64
	lastKey         []byte
	revision, count int64
	more            bool
}

// pace waits until an API server would have decoded the bytes received so far.
func (p *page) pace(ctx context.Context) {
	pause.For(ctx, time.Duration(float64(p.bytes)/decodeRate*float64(time.Second))-time.Since(p.began))
}

// add adds an encoded response. It decodes only the last object: the client shares its cores with the store, and lists
// have gigabytes.
func (p *page) add(message []byte) error {
	const rangeResponseField, kvsField = 1, 2
	p.bytes += int64(len(message))
	if p.streamed {
		number, kind, n := protowire.ConsumeTag(message)
		if n < 0 || number != rangeResponseField || kind != protowire.BytesType {
			return errors.New("a message of RangeStream does not begin with a response")
		}
		if message, n = protowire.ConsumeBytes(message[n:]); n < 0 {
			return protowire.ParseError(n)
		}
	}
	var last, others []byte
	for len(message) > 0 {
		number, _, n := protowire.ConsumeField(message)
		switch {
		case n < 0:
			return protowire.ParseError(n)
		case number == kvsField:
			p.objects++
			last = message[:n]
		default:
			others = append(others, message[:n]...)
		}
		message = message[n:]
	}
	var response pb.RangeResponse
	if err := proto.Unmarshal(append(others, last...), &response); err != nil {
		return err
	}
	for _, kv := range response.Kvs {
		p.lastKey = kv.Key
	}
	// Of a stream, only the last response has these fields.
	p.revision, p.count, p.more = response.GetHeader().GetRevision(), response.Count, response.More
	return nil
}

// pageCodec sends protocol buffers, and receives into a *page.
type pageCodec struct{}

func (pageCodec) Name() string { return "proto" }

func (pageCodec) Marshal(request any) (mem.BufferSlice, error) {
	b, err := proto.Marshal(request.(proto.Message))
	return mem.BufferSlice{mem.SliceBuffer(b)}, err
}

func (pageCodec) Unmarshal(data mem.BufferSlice, into any) error {
	buffer := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buffer.Free()
	return into.(*page).add(buffer.ReadOnlyData())
}
