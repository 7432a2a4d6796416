package lock

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// cycle locks and unlocks, and returns the released lock.
func cycle(t *testing.T, s kvstore.Store, r Request) *Held {
	t.Helper()
	h := hold(t, s, r)
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	return h
}

// leaveSpare returns a request whose Spares have one lease, and that lease.
func leaveSpare(t *testing.T, s kvstore.Store) (Request, int64) {
	t.Helper()
	r := Request{Name: "/l", Spares: NewSpares(s)}
	t.Cleanup(r.Spares.Close)
	cycle(t, s, r)
	return r, cycle(t, s, r).Lease
}

func TestSpares_FrequentLocksShareALease(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		client, calls := recording(s)
		r, lease := leaveSpare(t, client)
		calls()
		var token int64
		for i := range 4 {
			r.Name = fmt.Sprint("/order/", i/2)
			h := cycle(t, client, r)
			if got := calls(); got != "Txn Txn" || h.Lease != lease || h.Token <= token {
				t.Errorf("%s: the calls %q, the lease %x, the token %d after %d", r.Name, got, h.Lease, h.Token, token)
			}
			token = h.Token
			wantKeys(t, s)
		}
		time.Sleep(time.Second)
		if got := calls(); got != "LeaseRevoke" || s.Leases() != 0 {
			t.Errorf("an idle client has made the calls %q, and left %d leases", got, s.Leases())
		}
	})
}

func TestSpares_RareLocksCostNoMore(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		client, calls := recording(s)
		r := Request{Name: "/l", Spares: NewSpares(client)}
		for range 3 {
			cycle(t, client, r)
			time.Sleep(frequentGap)
			if got := calls(); got != "Txn LeaseRevoke" {
				t.Errorf("the calls are %q", got)
			}
		}
	})
}

func TestSpares_CauseNoRenewalsAtASlowStore(t *testing.T) {
	for _, latency := range []time.Duration{30 * time.Millisecond, 110 * time.Millisecond, 300 * time.Millisecond} {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			var calls atomic.Int64
			client := s.Client(func(c memstore.Call) error {
				calls.Add(1)
				time.Sleep(latency)
				return c.Execute()
			})
			r := Request{Name: "/l", TTL: ttl, Spares: NewSpares(client)}
			defer r.Spares.Close()
			const locks = 30
			for range locks {
				cycle(t, client, r)
			}
			if got := calls.Load(); got != 2*locks {
				t.Errorf("%d locks have made %d calls of %v each", locks, got, latency)
			}
		})
	}
}

func TestSpares_CloseRevokesThem(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		client := s.Client(nil)
		r, _ := leaveSpare(t, client)
		first, second := hold(t, client, r), hold(t, client, Request{Name: "/other", Spares: r.Spares})
		_ = first.Release(t.Context())
		r.Spares.Close()
		_ = second.Release(t.Context())
		if s.Leases() != 0 {
			t.Errorf("%d leases remain", s.Leases())
		}
	})
}

func TestSpares_KeepTheTTLOfEachRequest(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		client := s.Client(nil)
		r, lease := leaveSpare(t, client)
		r.TTL = ttl / 2
		h, err := Hold(t.Context(), client, r)
		if err != nil {
			t.Fatal(err)
		}
		defer h.Close()
		if h.Lease == lease || h.TTL != r.TTL {
			t.Errorf("the lock has the lease %x with the TTL %v", h.Lease, h.TTL)
		}
	})
}

// Neither a second Release nor a duplicate of the first one's request may end the next lock, which has the same key.
func TestSpares_AnEarlierReleaseLeavesTheNextLock(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		var last *pb.TxnRequest
		client := s.Client(func(c memstore.Call) error {
			if c.Writes() {
				last = c.Request.(*pb.TxnRequest)
			}
			return c.Execute()
		})
		r, _ := leaveSpare(t, client)
		earlier := cycle(t, client, r)
		duplicate := last
		next := hold(t, client, r)
		if _, err := client.KV.Txn(t.Context(), duplicate); err != nil || next.Key != earlier.Key {
			t.Fatalf("the keys are %s and %s: %v", earlier.Key, next.Key, err)
		}
		if err := earlier.Release(t.Context()); err != nil {
			t.Error(err)
		}
		wantKeys(t, s, next.Key, ClientPrefix+next.Key)
	})
}

// LK4: a transaction that has timed out could still attach a key to the lease, or leave one on it.
func TestSpares_ExcludeALeaseAfterAnUncertainCall(t *testing.T) {
	for _, step := range []string{"enter", "release"} {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			fails := false
			client := s.Client(func(c memstore.Call) error {
				if fails && c.Writes() {
					fails = false
					return rpctypes.ErrGRPCTimeout
				}
				return c.Execute()
			})
			r, _ := leaveSpare(t, client)
			r.Wait, fails = Forever, step == "enter"
			h := hold(t, client, r)
			fails = step == "release"
			h.Renewed = time.Now() // the retry has taken time
			if err := h.Release(t.Context()); err != nil || s.Leases() != 0 {
				t.Errorf("%s: %d leases remain: %v", step, s.Leases(), err)
			}
		})
	}
}

func TestSpares_ARevokedSpareDoesNotFailALock(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		client := s.Client(nil)
		r, lease := leaveSpare(t, client)
		if err := revoke(context.Background(), client, lease, time.Second); err != nil {
			t.Fatal(err)
		}
		if h := hold(t, client, r); h.Lease == lease {
			t.Error("the lock has the revoked lease")
		}
	})
}

func TestSpares_ARequestEndsSoonAfterItsContext(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		hangs := false
		client := s.Client(func(c memstore.Call) error {
			if hangs {
				<-c.Context.Done()
				return c.Context.Err()
			}
			return c.Execute()
		})
		r, _ := leaveSpare(t, client)
		r.TTL, hangs = ttl, true
		ctx, cancel := context.WithTimeout(t.Context(), settleTime)
		defer cancel()
		began := time.Now()
		if _, err := Hold(ctx, client, r); err == nil || time.Since(began) > 2*settleTime {
			t.Errorf("the request has returned %v after %v", err, time.Since(began))
		}
	})
}
