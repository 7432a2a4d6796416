package lock

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestGet_ListsAllHoldersAndTheFirstWaiters(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		const limit, waiting = txnOpsMax + 2, waitersMax + 3
		for i := range limit + waiting {
			startWaiter(t, s.Store, Request{Name: "l", Limit: limit, Client: Client{PID: i + 1}})
		}
		l := get(t, s.Store, "l")
		if l.Limit != limit || len(l.Holders) != limit || l.Waiting != waiting || len(l.Waiters) != waitersMax {
			t.Fatalf("limit %d, %d holders, %d of %d waiters", l.Limit, len(l.Holders), len(l.Waiters), l.Waiting)
		}
		for i, e := range slices.Concat(l.Holders, l.Waiters) {
			if e.PID != i+1 || e.Value != "" || (e.Token != 0) != (i < limit) {
				t.Errorf("entry %d: %+v", i, e)
			}
		}
	})
}

func TestObserve_ReturnsWhenTheLeaderOrItsValueChanges(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		leader := acquire(t, s.Store, Request{Name: "l", Value: "a"})
		observe := func(since int64, want string, after time.Duration) int64 {
			t.Helper()
			began := time.Now()
			l, err := Observe(t.Context(), s.Store, "l", since, 2*time.Second)
			if err != nil || l.Holders[0].Value != want || time.Since(began) != after {
				t.Fatalf("%+v after %v, want %q after %v: %v", l, time.Since(began), want, after, err)
			}
			return l.Revision
		}
		startWaiter(t, s.Store, Request{Name: "l", Value: "b"})
		since := observe(leader.Revision, "a", 2*time.Second) // a waiter is not a change
		time.AfterFunc(time.Second, func() { s.Write(txn.Put(leader.Key, []byte("a2"), leader.Lease)) })
		since = observe(since, "a2", time.Second)
		release(t, s.Store, leader)
		now := observe(since, "b", 0)

		observe(now+100, "b", 0) // as after a restore
		if _, err := s.KV.Compact(t.Context(), &pb.CompactionRequest{Revision: now}); err != nil {
			t.Fatal(err)
		}
		observe(since, "b", 0)
	})
}

func TestList_FindsTheLocksOfAllClients(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		acquire(t, s.Store, Request{Name: "team/b"})
		release(t, s.Store, acquire(t, s.Store, Request{Name: "released"}))
		if _, err := s.Lease.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: 0xab, TTL: 60}); err != nil {
			t.Fatal(err)
		}
		s.Write(txn.Put("etcdctl/ab", nil, 0xab), txn.Put("plain/key", nil, 0xab))
		check := func(client kvstore.Store, complete bool, want ...string) {
			t.Helper()
			l, err := List(t.Context(), client)
			named := func(l Lock, name string) bool { return l.Name == name }
			if err != nil || l.Complete != complete || !slices.EqualFunc(l.Locks, want, named) {
				t.Errorf("%+v, want %q: %v", l, want, err)
			}
		}
		check(s.Store, true, "etcdctl", "team/b")
		check(s.Client(func(c memstore.Call) error {
			if c.Method == "LeaseLeases" {
				return rpctypes.ErrGRPCPermissionDenied
			}
			return c.Execute()
		}), false, "team/b")
	})
}

func TestList_SkipsTheLeasesOfQueues(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		for i := range int64(leasesMax + 1) {
			class := []keyspace.QuotaClass{keyspace.ProducerLease, keyspace.WorkerLease}[i%2]
			if _, err := s.Lease.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: class.LeaseID(i), TTL: 60}); err != nil {
				t.Fatal(err)
			}
		}
		var searched atomic.Int64
		l, err := List(t.Context(), s.Client(func(c memstore.Call) error {
			if c.Method == "LeaseTimeToLive" {
				searched.Add(1)
			}
			return c.Execute()
		}))
		if err != nil || !l.Complete || searched.Load() > 0 {
			t.Errorf("%+v after a search of %d leases: %v", l, searched.Load(), err)
		}
	})
}

func TestList_IsRepeatedByTheHostOnlyAfterADenial(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		for id := range int64(leasesMax + 1) {
			if _, err := s.Lease.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: id + 1, TTL: 60}); err != nil {
				t.Fatal(err)
			}
		}
		for _, denied := range []bool{false, true} {
			var hostCalls atomic.Int64
			host := s.Client(func(c memstore.Call) error { hostCalls.Add(1); return c.Execute() })
			l, err := listVisible(t.Context(), host, s.Client(func(c memstore.Call) error {
				if denied && c.Method == "LeaseLeases" {
					return rpctypes.ErrGRPCPermissionDenied
				}
				return c.Execute()
			}))
			if err != nil || l.Complete || (hostCalls.Load() > 0) != denied {
				t.Errorf("denied %v: %+v after %d calls of the host: %v", denied, l, hostCalls.Load(), err)
			}
		}
	})
}

func TestModule_ExportsHoldersAndWaiters(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		acquire(t, s.Store, Request{Name: "l", Client: Client{Host: "db1", Command: "backup"}})
		acquire(t, s.Store, Request{Name: "\xff"})
		startWaiter(t, s.Store, Request{Name: "l"})
		metrics := new(metric.Registry)
		m := NewModule(route.Host{
			Store: s.Store, HasKeys: func(string) bool { return true }, Metrics: metrics, Logger: slog.Default(),
		})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go m.Run(ctx)
		synctest.Wait()
		holders := metrics.Value("kvorum_lock_holders", "l", "db1", "backup")
		waiters := metrics.Value("kvorum_lock_waiters", "l")
		if locks := len(*m.locks.Load()); holders != 1 || waiters != 1 || locks != 1 {
			t.Errorf("%v holders and %v waiters of %d locks", holders, waiters, locks)
		}
	})
}
