package lock

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// partitionable returns a client whose calls fail while cut is true.
func partitionable(s *memstore.Store) (_ kvstore.Store, cut *atomic.Bool) {
	cut = new(atomic.Bool)
	return s.Client(func(c memstore.Call) error {
		if cut.Load() {
			return rpctypes.ErrGRPCNoLeader
		}
		return c.Execute()
	}), cut
}

func TestHold_OutlastsItsTTLAndShortOutages(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		client, cut := partitionable(s)
		h := hold(t, client, Request{Name: "l"})
		for i := range 8 {
			cut.Store(i%2 == 0)
			time.Sleep(ttl / 3)
		}
		if l := get(t, s.Store, "l"); h.Err() != nil || len(l.Holders) != 1 {
			t.Fatalf("%+v, %v", l, h.Err())
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if err := h.Release(ended); err != nil || s.Leases() != 0 {
			t.Errorf("%d leases after the release: %v", s.Leases(), err)
		}
	})
}

func TestHold_StopsBeforeTheNextHolderStarts(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		client, cut := partitionable(s)
		h, next := hold(t, client, Request{Name: "l"}), startWaiter(t, s.Store, Request{Name: "l"})
		time.Sleep(ttl + time.Millisecond)
		cut.Store(true)
		<-h.Lost()
		if !errors.Is(h.Err(), tenure.ErrExpiring) || h.Grace() != ttl/4 {
			t.Errorf("%v, with %v to stop", h.Err(), h.Grace())
		}
		time.Sleep(time.Until(h.Deadline()))
		if next.holds() {
			t.Error("the next client holds before the deadline of the first")
		}
		time.Sleep(time.Second)
		if !next.holds() {
			t.Error("the next client does not hold after the TTL")
		}
	})
}

func TestHold_NoticesADeletionAtOnce(t *testing.T) {
	for _, revoked := range []bool{false, true} {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			h := hold(t, s.Store, Request{Name: "l"})
			time.Sleep(tenure.StartDelay)
			s.Write(txn.Put(h.Key, []byte("proclaimed"), h.Lease))
			synctest.Wait()
			if h.Err() != nil {
				t.Fatalf("after a new value: %v", h.Err())
			}
			if !revoked {
				s.Write(txn.Delete(h.Key))
			} else if err := revoke(t.Context(), s.Store, h.Lease, time.Second); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if !errors.Is(h.Err(), tenure.ErrGone) {
				t.Errorf("revoked %v: %v", revoked, h.Err())
			}
			if err := h.Release(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestHold_NoticesADeletionThatPrecedesItsWatch(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		h := hold(t, s.Store, Request{Name: "l"})
		s.Write(txn.Delete(h.Key))
		time.Sleep(tenure.StartDelay)
		synctest.Wait()
		if !errors.Is(h.Err(), tenure.ErrGone) {
			t.Error(h.Err())
		}
	})
}

func TestRenew_ExtendsHoldersAndWaiters(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		holder := acquire(t, s.Store, Request{Name: "l"})
		waiting, _ := Acquire(t.Context(), s.Store, Request{Name: "l", TTL: ttl, Ticket: "ticket"})
		for range 3 {
			time.Sleep(ttl - time.Second)
			if g, err := Renew(t.Context(), s.Store, "l", holder.Lease); err != nil || g.Token != holder.Token || g.TTL != ttl {
				t.Fatalf("%+v, %v", g, err)
			}
			if _, err := Renew(t.Context(), s.Store, "l", waiting.Lease); statusOf(err) != http.StatusConflict {
				t.Fatalf("the waiter: %v", err)
			}
		}
		if _, err := Renew(t.Context(), s.Store, "other", holder.Lease); err != ErrLost {
			t.Errorf("with another name: %v", err)
		}
		time.Sleep(ttl + time.Millisecond)
		if _, err := Renew(t.Context(), s.Store, "l", holder.Lease); err != ErrLost {
			t.Errorf("after the TTL: %v", err)
		}
	})
}

func TestRelease_KeepsTheLeaseOfAnotherClient(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		if _, err := s.Lease.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: 0xab, TTL: 60}); err != nil {
			t.Fatal(err)
		}
		s.Write(txn.Put("l/ab", nil, 0xab), txn.Put("session", nil, 0xab))
		release(t, s.Store, Grant{Name: "l", Lease: 0xab})
		wantKeys(t, s, "session")
		if err := Release(t.Context(), s.Store, "l", 0xab); err != ErrLost {
			t.Errorf("the second release: %v", err)
		}
	})
}

func TestFence_AcceptsOnlyTheCurrentHolder(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		check := func(g Grant, holds bool) {
			t.Helper()
			key, err := Fence{g.Name, g.Token}.Key(t.Context(), s.Store)
			if holds && key != g.Key || !holds && statusOf(err) != http.StatusPreconditionFailed {
				t.Errorf("the token %d has the key %q: %v", g.Token, key, err)
			}
		}
		first := acquire(t, s.Store, Request{Name: "l"})
		second, _ := Acquire(t.Context(), s.Store, Request{Name: "l", TTL: ttl, Ticket: "ticket"})
		check(first, true)
		check(second, false)
		release(t, s.Store, first)
		check(first, false)
		check(second, true)
		for g, want := range map[Grant]bool{first: false, second: true} {
			if r, err := s.KV.Txn(t.Context(), txn.If(g.Fence())); err != nil || r.Succeeded != want {
				t.Errorf("the comparison for the token %d: %v, %v", g.Token, r, err)
			}
		}
	})
}
