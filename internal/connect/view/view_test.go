package view

import (
	"cmp"
	"context"
	"io"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// hidingProxy is a store without keys whose watch stays open whatever happens to the cluster.
type hidingProxy struct {
	mu        sync.Mutex
	header    *pb.ResponseHeader
	lineageID lineage.ID
	stuck     bool // the watch reports no progress
	atQuota   bool // watchers are rejected

	replacement lineage.ID // if not zero, it becomes lineageID during the next read

	probeReason string          // see resume.Ordering
	keys        map[int64]int64 // the number of keys at a revision

	responses chan *pb.WatchResponse // of the newest stream
}

func (p *hidingProxy) Invoke(_ context.Context, _ string, in, out any, _ ...grpc.CallOption) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch r := out.(type) {
	case *pb.RangeResponse:
		p.lineageID = cmp.Or(p.replacement, p.lineageID)
		r.Header, r.Count = proto.CloneOf(p.header), p.keys[in.(*pb.RangeRequest).Revision]
	case *pb.StatusResponse:
		lineage.AddToStatus(r, lineage.Lineage{ID: p.lineageID, Origin: lineage.Restored})
	}
	return nil
}

func (p *hidingProxy) NewStream(
	ctx context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption,
) (grpc.ClientStream, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.responses = make(chan *pb.WatchResponse, 10)
	return hidingWatch{proxy: p, ctx: ctx, responses: p.responses}, nil
}

type hidingWatch struct {
	grpc.ClientStream
	proxy     *hidingProxy
	ctx       context.Context
	responses chan *pb.WatchResponse
}

func (w hidingWatch) SendMsg(m any) error {
	w.proxy.mu.Lock()
	defer w.proxy.mu.Unlock()
	r := &pb.WatchResponse{Header: proto.CloneOf(w.proxy.header), WatchId: -1}
	switch create := m.(*pb.WatchRequest).GetCreateRequest(); {
	case create.GetStartRevision() < 0:
		r.Created, r.Canceled, r.CancelReason = true, true, w.proxy.probeReason
	case create != nil && w.proxy.atQuota:
		r.Created, r.Canceled, r.CancelReason = true, true, fault.WatcherQuota.Text
	case create != nil:
		r.Created, r.WatchId = true, 0
	case w.proxy.stuck:
		return nil
	}
	w.responses <- r
	return nil
}

func (w hidingWatch) RecvMsg(m any) error {
	select {
	case r := <-w.responses:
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
		"another history":   {func(p *hidingProxy) { p.lineageID[0], p.header.Revision = 2, 20 }, 2, 1},
		"stuck watch":       {func(p *hidingProxy) { p.stuck, p.header.Revision = true, 20 }, 2, 1},
		"compaction": {func(p *hidingProxy) {
			p.responses <- &pb.WatchResponse{Canceled: true, CompactRevision: 10}
		}, 2, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := &hidingProxy{
				header:      &pb.ResponseHeader{ClusterId: 1, Revision: 10},
				probeReason: rpctypes.ErrCompacted.Error(),
				lineageID:   lineage.ID{1},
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
			_ = Follow(ctx, kvstore.NewStore(p), Options{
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

func TestFollow_DoesNotAttributeAnEmptyRangeToALostStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &hidingProxy{header: &pb.ResponseHeader{Revision: 10}, lineageID: lineage.ID{1}, replacement: lineage.ID{2}}
		var first Update
		_ = Follow(t.Context(), kvstore.NewStore(p), Options{Key: "k", End: "l", Apply: func(u Update) error {
			first = u
			return io.EOF
		}})
		if first.Lineage != p.replacement {
			t.Errorf("the keys have the history ID %v, but were read from %v", first.Lineage, p.replacement)
		}
	})
}

func TestFollow_ReloadsARangeRarelyAtTheQuotaOfWatchers(t *testing.T) {
	for end, want := range map[string]struct{ least, most int }{"l": {12, 20}, "": {240, 330}} {
		synctest.Test(t, func(t *testing.T) {
			p := &hidingProxy{header: &pb.ResponseHeader{Revision: 10}, probeReason: rpctypes.ErrCompacted.Error(), atQuota: true}
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			resets, last := 0, time.Now()
			_ = Follow(ctx, kvstore.NewStore(p), Options{Key: "k", End: end, Apply: func(Update) error {
				if gap := time.Since(last); gap > QuotaDelayMax {
					t.Errorf("the copy was not renewed for %v", gap)
				}
				resets, last = resets+1, time.Now()
				return nil
			}})
			if resets < want.least || resets > want.most {
				t.Errorf("end %q: %d reloads in two minutes, want %v", end, resets, want)
			}
		})
	}
}

// Old etcd reports revision 20 at once, and etcd's proxy never does, while the event of revision 15 is still queued.
func TestFollow_DoesNotAdvanceBeyondQueuedEvents(t *testing.T) {
	for _, reason := range []string{"mvcc: watcher range is empty", ""} {
		for _, loads := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				p := &hidingProxy{
					header: &pb.ResponseHeader{Revision: 10}, probeReason: reason, keys: map[int64]int64{10: 1},
				}
				time.AfterFunc(time.Second/2, func() {
					p.mu.Lock()
					defer p.mu.Unlock()
					p.header.Revision = 20
				})
				time.AfterFunc(3*time.Second, func() {
					p.mu.Lock()
					defer p.mu.Unlock()
					p.responses <- &pb.WatchResponse{Events: []*mvccpb.Event{{Type: mvccpb.DELETE, Kv: &mvccpb.KeyValue{ModRevision: 15}}}}
				})
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				var revisions []int64
				o := Options{
					Key:    "k",
					Apply:  func(u Update) error { revisions = append(revisions, u.Revision); return nil },
					Failed: func(err error) error { t.Error(err); return err },
				}
				want := []int64{10, 15, 20}
				if loads {
					o.Load, want = func(context.Context, error) (int64, error) { return 10, nil }, want[:2]
				}
				_ = Follow(ctx, kvstore.NewStore(p), o)
				if got := slices.Compact(revisions); !slices.Equal(got, want) {
					t.Errorf("%q, Load %v: the copy was at the revisions %v, want %v", reason, loads, got, want)
				}
			})
		}
	}
}
