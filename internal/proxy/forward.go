package proxy

import (
	"bytes"
	"context"
	"io"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/monitoring/tracing"
	_ "github.com/kvorum/kvorum/internal/protocol/electionpb" // the services are found in the registry
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	_ "github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/proxy/merge"
	"github.com/kvorum/kvorum/internal/proxy/namespace"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// services are forwarded, except for the two streams that package merge serves. Queues have rules of their own; see serveQueues.
var services = []protoreflect.FullName{
	"etcdserverpb.KV", "etcdserverpb.Watch", "etcdserverpb.Lease", "etcdserverpb.Cluster",
	"etcdserverpb.Auth", "etcdserverpb.Maintenance", "v3lockpb.Lock", "v3electionpb.Election", "kvorum.heartbeat.Turns",
	"kvorum.heartbeat.Heartbeats", "kvorum.queue.Queues",
}

// forwarder forwards gRPC calls. Most requests and responses pass as the bytes
// that were received.
type forwarder struct {
	up         members
	namespace  namespace.Prefix
	watches    *merge.Watches
	keepAlives *merge.KeepAlives
	queues     queue.ProxyService
	metrics    *metrics
	tracer     *tracing.Tracer // nil: off
}

// method is a forwarded method.
type method struct {
	path     string
	request  protoreflect.MessageType
	response protoreflect.MessageType
	rewrite  bool // its messages contain keys, and the proxy has a namespace
}

// register registers all services with s.
func (f *forwarder) register(s *rpc.Server) error {
	for _, name := range services {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
		if err != nil {
			return err
		}
		service := d.(protoreflect.ServiceDescriptor)
		desc := &grpc.ServiceDesc{ServiceName: string(name)}
		handlers := map[string]rpc.Handler{}
		for i := range service.Methods().Len() {
			m := service.Methods().Get(i)
			if err := f.registerMethod(desc, handlers, m); err != nil {
				return err
			}
		}
		s.RegisterService(desc, nil)
		for path, h := range handlers {
			s.Handle(path, h)
		}
	}
	return nil
}

func (f *forwarder) registerMethod(desc *grpc.ServiceDesc, handlers map[string]rpc.Handler, d protoreflect.MethodDescriptor) error {
	request, err := protoregistry.GlobalTypes.FindMessageByName(d.Input().FullName())
	if err != nil {
		return err
	}
	response, err := protoregistry.GlobalTypes.FindMessageByName(d.Output().FullName())
	if err != nil {
		return err
	}
	name := string(d.Name())
	m := &method{path: "/" + desc.ServiceName + "/" + name, request: request, response: response}
	m.rewrite = f.namespace != "" && namespace.Touches(request.New().Interface())
	switch {
	case desc.ServiceName == "etcdserverpb.Watch":
		desc.Streams = append(desc.Streams, f.stream(desc, d, func(_ any, stream grpc.ServerStream) error {
			return f.watches.Watch(&grpc.GenericServerStream[pb.WatchRequest, pb.WatchResponse]{ServerStream: stream})
		}))
	case name == "LeaseKeepAlive":
		desc.Streams = append(desc.Streams, f.stream(desc, d, func(_ any, stream grpc.ServerStream) error {
			return f.keepAlives.LeaseKeepAlive(&grpc.GenericServerStream[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]{ServerStream: stream})
		}))
	case d.IsStreamingServer():
		desc.Streams = append(desc.Streams, f.stream(desc, d, func(_ any, stream grpc.ServerStream) error {
			return f.forwardStream(m, stream)
		}))
	default:
		count := f.metrics.count(desc.ServiceName, name, "unary")
		forward := f.forward
		if desc.ServiceName == "kvorum.queue.Queues" {
			forward = f.serveQueues
		}
		handlers[m.path] = func(ctx context.Context, in, out []byte, mayBlock bool) ([]byte, rpc.Next, error) {
			if !mayBlock {
				return out, rpc.Block, nil
			}
			parent, _ := rpc.Header(ctx, tracing.Parent)
			state, _ := rpc.Header(ctx, tracing.State)
			ctx, _ = f.tracer.StartCall(ctx, m.path, parent, state)
			if m.path == pb.Auth_RoleGet_FullMethodName {
				permission.ConfirmWhole(ctx)
			}
			out, err := forward(ctx, m, in, out)
			err = refusal(err)
			count(err)
			tracing.EndCall(ctx, err)
			return out, rpc.Answer, err
		}
		desc.Methods = append(desc.Methods, grpc.MethodDesc{MethodName: name, Handler: refuseOtherCodec})
	}
	return nil
}

// refuseOtherCodec answers requests that are not encoded as protobuf.
func refuseOtherCodec(any, context.Context, func(any) error, grpc.UnaryServerInterceptor) (any, error) {
	return nil, status.Error(codes.Unimplemented, "kvorum: the proxy forwards protobuf only")
}

func (f *forwarder) stream(desc *grpc.ServiceDesc, d protoreflect.MethodDescriptor, handle grpc.StreamHandler) grpc.StreamDesc {
	kind := "server_stream"
	if d.IsStreamingClient() {
		kind = "bidi_stream"
	}
	count := f.metrics.count(desc.ServiceName, string(d.Name()), kind)
	return grpc.StreamDesc{
		StreamName: string(d.Name()), ServerStreams: true, ClientStreams: d.IsStreamingClient(),
		Handler: func(srv any, stream grpc.ServerStream) error {
			err := refusal(handle(srv, stream))
			count(err)
			return err
		},
	}
}

// refusal adds the gRPC code to a fault.
func refusal(err error) error {
	if f := fault.Of(err); f != nil {
		return status.Error(codes.Code(f.Code), f.Text)
	}
	return err
}

// forwardMetadata returns the client's metadata for a call to a member.
func forwardMetadata(ctx context.Context) metadata.MD {
	came, _ := metadata.FromIncomingContext(ctx)
	headers := metadata.MD{}
	for name, values := range came {
		switch {
		case strings.HasPrefix(name, ":"), strings.HasPrefix(name, "grpc-"), name == "content-type", name == "user-agent", name == "te",
			name == extension.UrgentHeader, name == extension.ClusterHeader:
			// Headers of this connection, not of the request.
		default:
			headers[name] = values
		}
	}
	for name, value := range tracing.Headers(ctx) {
		headers.Set(name, value)
	}
	return headers
}

// forward calls a member and appends the response to out.
func (f *forwarder) forward(ctx context.Context, m *method, in, out []byte) ([]byte, error) {
	if m.path == pb.KV_Range_FullMethodName {
		return f.forwardRange(ctx, in, out)
	}
	ctx = f.up.outgoing(ctx)
	if m.rewrite {
		return f.forwardRewritten(ctx, m, in, out)
	}
	if f.namespace != "" && m.path == pb.Lease_LeaseRevoke_FullMethodName {
		if err := f.checkRevoke(ctx, in); err != nil {
			return nil, err
		}
	}
	// The transport may retain the request after the call.
	asked := bytes.Clone(in)
	response := raw(out[len(out):])
	err := f.invoke(ctx, m.path, raw(asked), &response, grpc.ForceCodecV2(codec{}))
	if m.path == pb.Maintenance_MoveLeader_FullMethodName && status.Convert(err).Message() == fault.NotLeader.Text {
		err = f.askLeader(ctx, m, asked, &response)
	}
	if err != nil {
		return nil, err
	}
	if m.path == pb.Maintenance_Status_FullMethodName {
		response = f.leaderStatus(ctx, asked, response)
	}
	f.observeRevision(response)
	return append(out, response...), nil
}

// checkRevoke refuses to revoke a lease that has keys outside the namespace,
// which would be deleted with it. Leases belong to the whole cluster.
func (f *forwarder) checkRevoke(ctx context.Context, in []byte) error {
	var r pb.LeaseRevokeRequest
	if err := proto.Unmarshal(in, &r); err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	var lease pb.LeaseTimeToLiveResponse
	if err := f.up.Invoke(ctx, pb.Lease_LeaseTimeToLive_FullMethodName, &pb.LeaseTimeToLiveRequest{ID: r.ID, Keys: true}, &lease); err != nil {
		return err
	}
	for _, key := range lease.Keys {
		if _, ok := f.namespace.Out(key); !ok {
			return namespace.RevokeRefused
		}
	}
	return nil
}

// leaderStatus returns the leader's response instead of another member's, if
// possible. A client that moves the leadership looks for an endpoint that is
// the leader.
func (f *forwarder) leaderStatus(ctx context.Context, asked []byte, response raw) raw {
	var s pb.StatusResponse
	if proto.Unmarshal(response, &s) != nil || s.Header.GetMemberId() == s.Leader {
		return response
	}
	ctx, known := f.up.OnMember(ctx, s.Leader)
	var better raw
	if !known || f.up.Invoke(ctx, pb.Maintenance_Status_FullMethodName, raw(asked), &better, grpc.ForceCodecV2(codec{})) != nil {
		return response
	}
	return better
}

// askLeader calls one member after the other, because only the leader accepts
// the call.
func (f *forwarder) askLeader(ctx context.Context, m *method, in []byte, response *raw) (err error) {
	err = refusal(fault.NotLeader)
	f.up.EachHealthy(ctx, func(ctx context.Context) bool {
		err = f.up.Invoke(ctx, m.path, raw(in), response, grpc.ForceCodecV2(codec{}))
		return status.Convert(err).Message() == fault.NotLeader.Text
	})
	return err
}

// forwardRewritten forwards a call that contains keys of a namespace.
func (f *forwarder) forwardRewritten(ctx context.Context, m *method, in, out []byte) ([]byte, error) {
	request, response := m.request.New().Interface(), m.response.New().Interface()
	if err := proto.Unmarshal(in, request); err != nil {
		return nil, status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	if err := f.namespace.Request(request); err != nil {
		return nil, err
	}
	if err := f.invoke(ctx, m.path, request, response); err != nil {
		return nil, err
	}
	if role, ok := response.(*pb.AuthRoleGetResponse); ok && metadata.ValueFromIncomingContext(ctx, extension.ClipHeader) != nil {
		f.namespace.Clip(role.Perm)
	}
	f.namespace.Response(response)
	begin := len(out)
	out, err := proto.MarshalOptions{}.MarshalAppend(out, response)
	if err == nil {
		f.observeRevision(out[begin:])
	}
	return out, err
}

// forwardStream forwards a call with a stream of responses.
func (f *forwarder) forwardStream(m *method, stream grpc.ServerStream) error {
	ctx, cancel := context.WithCancel(f.up.outgoing(stream.Context()))
	defer cancel()
	// Without a namespace, messages are not decoded: all their fields are
	// unknown to Empty.
	request, response := proto.Message(new(emptypb.Empty)), proto.Message(new(emptypb.Empty))
	if m.rewrite {
		request, response = m.request.New().Interface(), m.response.New().Interface()
	}
	if err := stream.RecvMsg(request); err != nil {
		return err
	}
	if m.rewrite {
		if err := f.namespace.Request(request); err != nil {
			return err
		}
	}
	asked, err := f.up.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, m.path)
	if err != nil {
		return err
	}
	if err := asked.SendMsg(request); err != nil && err != io.EOF { // io.EOF: RecvMsg returns the reason
		return err
	}
	if err := asked.CloseSend(); err != nil {
		return err
	}
	for isComplete := false; ; {
		proto.Reset(response)
		if err := asked.RecvMsg(response); err == io.EOF || (err != nil && isComplete) {
			return nil // a list is complete even if its member fails before it sends the status
		} else if err != nil {
			return err
		}
		if m.rewrite {
			f.namespace.Response(response)
		}
		isComplete = m.path == pb.KV_RangeStream_FullMethodName && endsList(response)
		if err := stream.SendMsg(response); err != nil {
			return err
		}
	}
}

// endsList reports whether a response of a streamed list is the last one. Only that has a header.
func endsList(response proto.Message) bool {
	if r, ok := response.(*pb.RangeStreamResponse); ok {
		return r.GetRangeResponse().GetHeader() != nil
	}
	piece, _ := fieldOne(response.ProtoReflect().GetUnknown())
	_, hasHeader := fieldOne(piece)
	return hasHeader
}

// fieldOne returns the nested message with the number 1 in an encoded message.
func fieldOne(message []byte) (nested []byte, ok bool) {
	for {
		num, kind, n := protowire.ConsumeField(message)
		if n < 0 {
			return nil, false
		}
		if num == 1 && kind == protowire.BytesType {
			nested, _ = protowire.ConsumeBytes(message[protowire.SizeTag(1):])
			return nested, true
		}
		message = message[n:]
	}
}

// observeRevision records the revision in the header, which is the first field
// of nearly every response.
func (f *forwarder) observeRevision(response []byte) {
	header, _ := fieldOne(response)
	var cluster, revision uint64
	for n := 0; len(header) > 0; header = header[n:] {
		num, kind, size := protowire.ConsumeTag(header)
		if size < 0 || kind != protowire.VarintType {
			return
		}
		value, more := protowire.ConsumeVarint(header[size:])
		if more < 0 {
			return
		}
		switch n = size + more; num {
		case 1:
			cluster = value
		case 3:
			revision = value
		}
	}
	if cluster != 0 && revision != 0 {
		f.watches.ObserveRevision(cluster, int64(revision))
	}
}

// raw is an encoded message.
type raw []byte

// codec passes raw messages through. It can also return a response in its original buffers, which the caller frees.
type codec struct{}

func (codec) Name() string { return grpcproto.Name }

func (codec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(v.(raw))}, nil
}

func (codec) Unmarshal(data mem.BufferSlice, v any) error {
	if buffers, ok := v.(*mem.BufferSlice); ok {
		data.Ref()
		*buffers = slices.Clone(data)
		return nil
	}
	out := v.(*raw)
	*out = slices.Grow((*out)[:0], data.Len()) // an earlier attempt may have failed after its message
	for _, part := range data {
		*out = append(*out, part.ReadOnlyData()...)
	}
	return nil
}

var _ encoding.CodecV2 = codec{}
