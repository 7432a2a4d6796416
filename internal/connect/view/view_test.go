package view

import (
	"context"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/rules/lineage"
)

// hidingProxy is a store without keys whose watch stays open whatever happens to the cluster.
type hidingProxy struct {
	mu      sync.Mutex
	header  *pb.ResponseHeader
	history lineage.ID
	stuck   bool // the watch reports no progress

	responses chan *pb.WatchResponse
}

func (p *hidingProxy) Invoke(_ context.Context, _ string, _, out any, _ ...grpc.CallOption) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch r := out.(type) {
	case *pb.RangeResponse:
		r.Header = proto.CloneOf(p.header)
	case *pb.StatusResponse:
		lineage.AddToStatus(r, lineage.Lineage{ID: p.history, Origin: lineage.Restored})
	}
	return nil
}

func (p *hidingProxy) NewStream(
	ctx context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return hidingWatch{proxy: p, ctx: ctx}, nil
}

type hidingWatch struct {
	grpc.ClientStream
	proxy *hidingProxy
	ctx   context.Context
}

func (w hidingWatch) SendMsg(m any) error {
	w.proxy.mu.Lock()
	defer w.proxy.mu.Unlock()
	if create := m.(*pb.WatchRequest).GetCreateRequest() != nil; create || !w.proxy.stuck {
		w.proxy.responses <- &pb.WatchResponse{Header: proto.CloneOf(w.proxy.header), Created: create}
	}
	return nil
}

func (w hidingWatch) RecvMsg(m any) error {
	select {
	case r := <-w.proxy.responses:
		proto.Merge(m.(*pb.WatchResponse), r)
		return nil
	case <-w.ctx.Done():
		return io.EOF
	}
}

func TestFollow_ReadsAgainWhenTheWatchCannotBeTrusted(t *testing.T) {
	for name, tt := range map[string]struct {
		change           func(*hidingProxy)
		resets, failures int
	}{
		"other keys change": {func(p *hidingProxy) { p.header.Revision = 20 }, 1, 0},
		"lower revision":    {func(p *hidingProxy) { p.header.Revision = 5 }, 2, 1},
		"another cluster":   {func(p *hidingProxy) { p.header.ClusterId = 2 }, 2, 1},
		"another history":   {func(p *hidingProxy) { p.history[0], p.header.Revision = 2, 20 }, 2, 1},
		"stuck watch":       {func(p *hidingProxy) { p.stuck, p.header.Revision = true, 20 }, 2, 1},
		"compaction": {func(p *hidingProxy) {
			p.responses <- &pb.WatchResponse{Canceled: true, CompactRevision: 10}
		}, 2, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := &hidingProxy{
				header:  &pb.ResponseHeader{ClusterId: 1, Revision: 10},
				history: lineage.ID{1}, responses: make(chan *pb.WatchResponse, 10),
			}
			time.AfterFunc(2500*time.Millisecond, func() {
				p.mu.Lock()
				defer p.mu.Unlock()
				tt.change(p)
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var resets, failures int
			var revision int64
			_ = Follow(ctx, coord.NewStore(p), Options{
				Key: "k",
				Apply: func(u Update) error {
					revision = u.Revision
					if u.Reset {
						resets++
					}
					return nil
				},
				Failed: func(error) error { failures++; return nil },
			})
			if resets != tt.resets || failures != tt.failures || revision != p.header.Revision {
				t.Errorf("%s: %d resets and %d failures, at revision %d", name, resets, failures, revision)
			}
		})
	}
}
