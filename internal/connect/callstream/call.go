package callstream

import (
	"context"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/callwire"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

const (
	prefixBytes             = 5       // gRPC's prefix of a message: a flag and the length
	defaultResponseBytesMax = 4 << 20 // as in gRPC
)

// call is a unary call on a stream.
type call struct {
	// Immutable.
	method           callwire.Method
	text             []byte           // see callwire.CallText
	deadline         time.Time        // zero: none
	codec            encoding.CodecV2 // nil: protobuf
	responseBytesMax int
	done             chan struct{} // closed when the call has ended

	// Protected by Stream.mu until the call has ended.
	number          uint32
	request         []byte
	sent, ended     bool
	header, trailer []byte // encoded
	response        []byte // the parts so far, with the prefix
	err             error
}

// newCall returns nil if a stream cannot carry the call. That includes invalid calls, which so get their usual errors from gRPC.
func newCall(ctx context.Context, path string, headers metadata.MD, in, out any, options []grpc.CallOption) *call {
	c := &call{responseBytesMax: defaultResponseBytesMax}
	requestBytesMax := callwire.RequestBytesMax
	for _, option := range options {
		switch o := option.(type) {
		case grpc.StaticMethodCallOption, grpc.FailFastCallOption: // they concern only the choice of a connection and statistics
		case grpc.HeaderCallOption, grpc.TrailerCallOption, grpc.PeerCallOption: // see result
		case grpc.MaxRecvMsgSizeCallOption:
			c.responseBytesMax = o.MaxRecvMsgSize
		case grpc.MaxSendMsgSizeCallOption:
			requestBytesMax = min(o.MaxSendMsgSize, callwire.RequestBytesMax)
		case grpc.ForceCodecV2CallOption:
			c.codec = o.CodecV2
		default:
			return nil
		}
	}
	if !c.encodeRequest(in, out, requestBytesMax) || !c.encodeMethod(ctx, path, headers) {
		return nil
	}
	c.deadline, _ = ctx.Deadline()
	c.done = make(chan struct{})
	return c
}

func (c *call) encodeRequest(in, out any, limit int) (ok bool) {
	if c.codec != nil {
		parts, err := c.codec.Marshal(in)
		defer parts.Free()
		if ok = err == nil && parts.Len() <= limit && c.codec.Name() == grpcproto.Name; ok {
			c.request = parts.Materialize()
		}
		return ok
	}
	request, isMessage := in.(proto.Message)
	if _, decodes := out.(proto.Message); !isMessage || !decodes || proto.Size(request) > limit {
		return false
	}
	var err error
	c.request, err = proto.MarshalOptions{UseCachedSize: true}.Marshal(request)
	return err == nil
}

// encodeMethod encodes the headers in the order of their names, so that equal ones share an entry of the stream's table.
func (c *call) encodeMethod(ctx context.Context, path string, more metadata.MD) (ok bool) {
	md, _ := metadata.FromOutgoingContext(ctx) // a copy
	if md == nil {
		md = metadata.MD{}
	}
	for name, values := range more {
		md[name] = append(md[name], values...)
	}
	c.text = callwire.CallText(takeSingle(md, requestid.Header), takeSingle(md, extension.PositionHeader))
	if len(c.text) > callwire.CallTextBytesMax || md[requestid.Header] != nil { // a server finds the ID among several only in a unary call
		return false
	}
	names := make([]string, 0, callwire.HeadersMax)
	for name := range md {
		names = append(names, name)
	}
	slices.Sort(names)
	encoded, count := make([]byte, 0, 512), 0
	for _, name := range names {
		for _, value := range md[name] {
			count++
			if !isPlainName(name) || !isPrintable(value) {
				return false
			}
			encoded = callwire.AppendField(encoded, name, value)
		}
	}
	c.method = callwire.Method{Path: path, Headers: string(encoded)}
	return count <= callwire.HeadersMax && len(path)+len(encoded) <= callwire.MethodBytesMax
}

// takeSingle removes a header and returns its value, if it has only one, which is printable and not empty.
func takeSingle(md metadata.MD, name string) string {
	values := md[name]
	if len(values) != 1 || values[0] == "" || !isPrintable(values[0]) {
		return ""
	}
	delete(md, name)
	return values[0]
}

// isPlainName reports whether gRPC would send a header of that name as it is.
func isPlainName(name string) bool {
	switch name {
	case "", "content-type", "user-agent", "te":
		return false
	}
	for _, c := range []byte(name) {
		if (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '.' && c != '-' && c != '_' {
			return false
		}
	}
	return !strings.HasPrefix(name, "grpc-") && !strings.HasSuffix(name, "-bin")
}

func isPrintable(value string) bool {
	return !strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' })
}

var errResponseSize = status.Error(codes.Unavailable, "the call stream has failed: the size of a response differs from its prefix")

// addPart adds a part of the response. The first one announces the size, so a response that is too large is not received.
func (c *call) addPart(part []byte) error {
	if c.response == nil {
		c.response = part // its capacity ends with it, so append copies it
	} else {
		c.response = append(c.response, part...)
	}
	switch size := c.announcedBytes(); {
	case size > int64(c.responseBytesMax):
		return status.Errorf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)", size, c.responseBytesMax)
	case size >= 0 && int64(len(c.response)) > prefixBytes+size:
		return errResponseSize
	case size >= 0 && len(c.response) == cap(c.response):
		missing := int(prefixBytes + size - int64(len(c.response)))
		c.response = slices.Grow(c.response, min(missing, 4*len(c.response))) // append would copy a large response more often
	}
	return nil
}

// announcedBytes returns the size in the prefix of the response, or -1 if that is incomplete.
func (c *call) announcedBytes() int64 {
	if len(c.response) < prefixBytes {
		return -1
	}
	return int64(binary.BigEndian.Uint32(c.response[1:]))
}

// result passes the response of a call that has ended to its caller.
func (c *call) result(out any, options []grpc.CallOption, server *peer.Peer) error {
	for _, option := range options {
		switch o := option.(type) {
		case grpc.HeaderCallOption:
			*o.HeaderAddr = metadataOf(c.header)
		case grpc.TrailerCallOption:
			*o.TrailerAddr = metadataOf(c.trailer)
		case grpc.PeerCallOption:
			*o.PeerAddr = *server
		}
	}
	if c.err != nil {
		return c.err
	}
	if size := c.announcedBytes(); size < 0 || int64(len(c.response)) != prefixBytes+size {
		return errResponseSize
	}
	var err error
	response := c.response[prefixBytes:]
	if c.codec != nil {
		err = c.codec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(response)}, out)
	} else {
		err = proto.Unmarshal(response, out.(proto.Message))
	}
	if err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}

// metadataOf decodes headers or trailers, as far as they are valid.
func metadataOf(encoded []byte) metadata.MD {
	md := metadata.MD{}
	_ = callwire.Fields(encoded, math.MaxInt, func(name, value string) { md[name] = append(md[name], value) })
	return md
}

// statusOf returns the error in the last record of a call, or nil.
func statusOf(end *callwire.Record) error {
	if codes.Code(end.Value) == codes.OK {
		return nil
	}
	st := status.New(codes.Code(end.Value), string(end.Text))
	if details := metadataOf(end.Body)[callwire.DetailsTrailer]; len(details) == 1 {
		if p := st.Proto(); proto.Unmarshal([]byte(details[0]), p) == nil && p.Code == int32(end.Value) {
			return status.ErrorProto(p)
		}
	}
	return st.Err()
}
