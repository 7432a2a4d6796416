package lock

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// These tests check that no client acts as the holder after another one may have got the lock.

// delayTransactions delays the responses of transactions by a large part of the TTL.
func delayTransactions(c memstore.Call) error {
	err := c.Execute()
	if c.Method == "Txn" {
		time.Sleep(ttl / 3)
	}
	return err
}

func TestHold_CountsItsTTLFromBeforeASlowResponse(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		h := hold(t, s.Client(delayTransactions), Request{Name: "l"})
		h.Close()
		time.Sleep(time.Until(h.Deadline()))
		if l := get(t, s.Store, "l"); len(l.Holders) != 1 {
			t.Error("the lock has expired before the deadline of its holder")
		}
	})
}

func TestRoutes_ReportAWaitThatEndsWhenTheTTLBegins(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		direct := s.Store
		s.Store = s.Client(delayTransactions)
		sent := time.Now()
		var g granted
		response := s.Routes(NewModule(route.Host{}))("POST /api/v1/locks/l?ttl=10", "", http.StatusOK)
		if err := json.Unmarshal(response.Body.Bytes(), &g); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(sent.Add(time.Duration(g.WaitedMS-1)*time.Millisecond + ttl)))
		if l := get(t, direct, "l"); len(l.Holders) != 1 {
			t.Errorf("the lock has expired less than a TTL after the reported wait of %d ms", g.WaitedMS)
		}
	})
}

func TestRoutes_RejectAFencedWriteWhoseLockEndsOnItsWay(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		direct := s.Store
		g := acquire(t, direct, Request{Name: "l"})
		s.Store = s.Client(func(c memstore.Call) error {
			if c.Writes() {
				release(t, direct, g)
			}
			return c.Execute()
		})
		do := s.Routes(NewModule(route.Host{}))
		do("PUT /api/v1/fenced?key=k&fence="+Fence{g.Name, g.Token}.String(), "late", http.StatusPreconditionFailed)
		wantKeys(t, s)
	})
}

func TestHold_NoticesARevocationWithoutItsWatch(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		var onlyRenews atomic.Bool
		h := hold(t, s.Client(func(c memstore.Call) error {
			if onlyRenews.Load() && c.Method != "LeaseKeepAlive" {
				return rpctypes.ErrGRPCNoLeader
			}
			return c.Execute()
		}), Request{Name: "l"})
		onlyRenews.Store(true)
		if err := revoke(t.Context(), s.Store, h.Lease, time.Second); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * h.Period())
		if !errors.Is(h.Err(), tenure.ErrGone) {
			t.Errorf("the holder has the error %v", h.Err())
		}
	})
}

func TestHold_IsExtendedOnlyByHeartbeatsThatHaveRenewedIt(t *testing.T) {
	for _, intact := range []bool{true, false} {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			client, cut := partitionable(s)
			client.Holdings = new(heartbeat.Holdings)
			h := hold(t, client, Request{Name: "l"})
			cut.Store(true)
			for began := time.Now(); time.Since(began) < ttl; time.Sleep(h.Period()) {
				_, finish := client.Holdings.Begin(h.Period())
				finish(&heartbeatpb.Response{Intact: []bool{intact}})
			}
			if (h.Err() == nil) != intact {
				t.Errorf("after heartbeats with the result %t, the holder has the error %v", intact, h.Err())
			}
		})
	}
}

// Otherwise a lock whose release has failed would last as long as its process.
func TestRelease_EndsTheHeartbeatsEvenIfItFails(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		client, cut := partitionable(s)
		client.Holdings = new(heartbeat.Holdings)
		h := hold(t, client, Request{Name: "l"})
		time.Sleep(h.Period()) // a shorter hold has no heartbeats
		cut.Store(true)
		if h.Release(t.Context()) == nil {
			t.Fatal("the release has succeeded")
		}
		time.Sleep(ttl / 2)
		if request, _ := client.Holdings.Begin(h.Period()); len(request.GetHoldings()) > 0 {
			t.Errorf("the next heartbeat renews %v", request.Holdings)
		}
	})
}

// fragmenting is a watch client that receives each event in a fragment of its own.
type fragmenting struct{ pb.WatchClient }

func (f fragmenting) Watch(ctx context.Context, o ...grpc.CallOption) (pb.Watch_WatchClient, error) {
	stream, err := f.WatchClient.Watch(ctx, o...)
	return &fragments{Watch_WatchClient: stream}, err
}

type fragments struct {
	pb.Watch_WatchClient
	rest *pb.WatchResponse
}

func (f *fragments) Recv() (r *pb.WatchResponse, err error) {
	if r, f.rest = f.rest, nil; r == nil {
		r, err = f.Watch_WatchClient.Recv()
	}
	if len(r.GetEvents()) > 1 {
		f.rest = &pb.WatchResponse{Header: r.Header, Events: r.Events[1:]}
		r.Events, r.Fragment = r.Events[:1], true
	}
	return r, err
}

func TestAcquire_WaiterThatIsDeletedInALaterFragmentDoesNotHold(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		if _, err := s.Lease.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: 1, TTL: 60}); err != nil {
			t.Fatal(err)
		}
		holder := keyOf("l", 1) // it precedes the waiter's key in any order of events
		s.Write(txn.Put(holder, nil, 1))
		client := s.Store
		client.Watch = fragmenting{client.Watch}
		w := startWaiter(t, client, Request{Name: "l"})
		s.Write(txn.Delete(holder), txn.Delete(get(t, s.Store, "l").Waiters[0].Key))
		<-w.done
		if w.err != ErrDropped {
			t.Errorf("the waiter has the error %v", w.err)
		}
	})
}
