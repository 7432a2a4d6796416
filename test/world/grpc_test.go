//go:build process

package world

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/model"
)

// grpcProtocol is package client, or etcd's client. It calls the layer below their Get, Put and Txn, which has their
// retries, and can express every request.
type grpcProtocol struct {
	title   string
	kv      pb.KVClient
	leases  pb.LeaseClient
	watcher clientv3.Watcher

	hasRejection *atomic.Bool // a watcher has failed before its confirmation
}

func newGRPCProtocol(title string, c *clientv3.Client, watcher clientv3.Watcher) grpcProtocol {
	return grpcProtocol{title, clientv3.RetryKVClient(c), clientv3.RetryLeaseClient(c), watcher, new(atomic.Bool)}
}

func newClientProtocol(c *client.Client) grpcProtocol { return newGRPCProtocol("client", c.Etcd(), c) }

// connectPlain returns etcd's own client, which has no failover and no request IDs.
func (p *process) connectPlain(ctx context.Context, user string, endpoints []string) (*clientv3.Client, error) {
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		return p.dial(ctx, "tcp", address)
	}
	cfg := clientv3.Config{Endpoints: endpoints, Context: ctx, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)}}
	if p.w.has(withPasswords) {
		cfg.Username, cfg.Password = user, p.w.passwordOf(user)
	}
	return clientv3.New(cfg)
}

func (g grpcProtocol) name() string { return g.title }

func (g grpcProtocol) generate(generator *model.Generator, random *rand.Rand) call {
	request := generator.Request()
	q, isRange := request.(*pb.RangeRequest)
	mayStream := isRange && q.SortTarget == pb.RangeRequest_KEY && q.SortOrder == pb.RangeRequest_NONE &&
		q.MinModRevision|q.MaxModRevision|q.MinCreateRevision|q.MaxCreateRevision == 0
	return g.call(request, mayStream && random.IntN(4) == 0)
}

// call returns the call of a request. If streamed is set, that is a range for RangeStream.
func (g grpcProtocol) call(request proto.Message, streamed bool) call {
	return call{request, func(ctx context.Context) (*model.Result, error) {
		response, err := g.invoke(ctx, request, streamed)
		return model.ResultOf(response, err), err
	}}
}

func (g grpcProtocol) invoke(ctx context.Context, request proto.Message, streamed bool) (proto.Message, error) {
	wait := grpc.WaitForReady(true)
	switch q := request.(type) {
	case *pb.RangeRequest:
		if streamed {
			return g.rangeStream(ctx, q)
		}
		return g.kv.Range(ctx, q, wait)
	case *pb.PutRequest:
		return g.kv.Put(ctx, q, wait)
	case *pb.DeleteRangeRequest:
		return g.kv.DeleteRange(ctx, q, wait)
	case *pb.TxnRequest:
		return g.kv.Txn(ctx, q, wait)
	case *pb.CompactionRequest:
		return g.kv.Compact(ctx, q, wait)
	case *pb.LeaseGrantRequest:
		return g.leases.LeaseGrant(ctx, q, wait)
	case *pb.LeaseRevokeRequest:
		return g.leases.LeaseRevoke(ctx, q, wait)
	case *pb.LeaseTimeToLiveRequest:
		return g.leases.LeaseTimeToLive(ctx, q, wait)
	}
	stream, err := g.leases.LeaseKeepAlive(ctx, wait)
	if err != nil {
		return nil, err
	}
	_ = stream.Send(request.(*pb.LeaseKeepAliveRequest)) // Recv returns the error of the stream
	return stream.Recv()
}

// rangeStream returns the sum of all pieces.
func (g grpcProtocol) rangeStream(ctx context.Context, q *pb.RangeRequest) (*pb.RangeResponse, error) {
	stream, err := g.kv.RangeStream(ctx, q, grpc.WaitForReady(true))
	whole := new(pb.RangeResponse)
	for err == nil {
		var piece *pb.RangeStreamResponse
		if piece, err = stream.Recv(); err == io.EOF {
			return whole, nil
		} else if err == nil {
			proto.Merge(whole, piece.RangeResponse)
		}
	}
	return nil, err
}

func (g grpcProtocol) adapt(q *pb.WatchCreateRequest, revision int64) func([]*mvccpb.Event) []*mvccpb.Event {
	if q.StartRevision == 0 && g.title == "etcd" {
		q.StartRevision = revision + 1 // otherwise that client resumes a watcher without events one revision too early
	}
	return nil
}

func (g grpcProtocol) watch(ctx context.Context, q *pb.WatchCreateRequest, receive func(*pb.WatchResponse)) (err error) {
	options := []clientv3.OpOption{clientv3.WithCreatedNotify(), clientv3.WithRange(string(q.RangeEnd)), clientv3.WithRev(q.StartRevision)}
	add := func(wanted bool, option clientv3.OpOption) {
		if wanted {
			options = append(options, option)
		}
	}
	add(q.PrevKv, clientv3.WithPrevKV())
	add(q.ProgressNotify, clientv3.WithProgressNotify())
	add(q.Fragment, clientv3.WithFragment())
	for _, filter := range q.Filters {
		add(filter == pb.WatchCreateRequest_NOPUT, clientv3.WithFilterPut())
		add(filter == pb.WatchCreateRequest_NODELETE, clientv3.WithFilterDelete())
	}
	confirmed := false
	for r := range g.watcher.Watch(ctx, string(q.Key), options...) {
		if err = r.Err(); err == nil || r.CompactRevision != 0 {
			receive(&pb.WatchResponse{Header: r.Header, Created: r.Created, CompactRevision: r.CompactRevision, Events: r.Events})
		}
		switch {
		case err == nil:
			confirmed = true
			continue
		case !confirmed:
			g.hasRejection.Store(true)
		case g.title == "etcd" && g.hasRejection.Load():
			// That client reports the last rejection on its stream as the reason of any later cancellation.
			return errors.New("the watch was canceled for an unknown reason")
		}
		return err // etcd's client may add the error of another watcher on the same stream
	}
	if g.title == "etcd" {
		return errors.New("the channel is closed") // that client may drop the reason
	}
	return nil
}
