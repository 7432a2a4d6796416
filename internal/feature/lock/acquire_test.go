package lock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestAcquire_UsesTheLayoutOfEtcd(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		g, err := Acquire(t.Context(), s.Store, Request{Name: "a/b", TTL: 1500 * time.Millisecond})
		if err != nil || g.Key != fmt.Sprintf("a/b/%x", g.Lease) || g.TTL != 2*time.Second {
			t.Fatalf("%+v, %v", g, err)
		}
		wantKeys(t, s, g.Key, "/kvorum/locks/"+g.Key)
		r, err := s.KV.Range(t.Context(), &pb.RangeRequest{Key: []byte(g.Key)})
		if pair := txn.First(r); err != nil || pair.CreateRevision != g.Token || len(pair.Value) != 0 {
			t.Errorf("the entry is %v, the token %d: %v", pair, g.Token, err)
		}
		time.Sleep(g.TTL + time.Millisecond)
		wantKeys(t, s)
	})
}

func TestAcquire_BusyNamesTheHolderAndLeavesNothing(t *testing.T) {
	for _, wait := range []time.Duration{0, time.Second, 3 * ttl} {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			h := hold(t, s.Store, Request{Name: "l", Client: Client{Command: "backup", Host: "db1", PID: 7}})
			began := time.Now()
			_, err := Acquire(t.Context(), s.Store, Request{Name: "l", TTL: ttl, Wait: wait})
			if !errors.As(err, new(*BusyError)) || err.Error() != `the lock "l" is held by "backup" on db1 (PID 7)` {
				t.Errorf("wait %v: %v", wait, err)
			}
			if waited := time.Since(began); waited != wait {
				t.Errorf("waited %v, want %v", waited, wait)
			}
			wantKeys(t, s, h.Key, ClientPrefix+h.Key)
			if s.Leases() != 1 {
				t.Errorf("%d leases remain", s.Leases())
			}
		})
	}
}

func TestAcquire_ServesWaitersInOrderAndWakesOnlyTheFirstThree(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		holder := acquire(t, s.Store, Request{Name: "l"})
		var calls [8]atomic.Int64
		var waiters []*waiter
		for i := range calls {
			client := s.Client(func(c memstore.Call) error { calls[i].Add(1); return c.Execute() })
			waiters = append(waiters, startWaiter(t, client, Request{Name: "l"}))
			calls[i].Store(0)
		}
		for i, w := range waiters {
			if w.holds() {
				t.Fatalf("waiter %d holds before its turn", i)
			}
			release(t, s.Store, holder)
			if !w.holds() || w.Token <= holder.Token {
				t.Fatalf("waiter %d does not follow the token %d", i, holder.Token)
			}
			for j := range calls {
				// The new holder needs no call, and the second waiter behind it reads the older keys.
				if n := calls[j].Swap(0); n != 0 && j != i+2 {
					t.Errorf("the release to waiter %d has caused %d calls of waiter %d", i, n, j)
				}
			}
			holder = w.Grant
		}
	})
}

func TestAcquire_FollowsADeadHolderAfterItsTTL(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		acquire(t, s.Store, Request{Name: "l"})
		w := startWaiter(t, s.Store, Request{Name: "l"})
		time.Sleep(ttl - time.Millisecond)
		if w.holds() {
			t.Fatal("the waiter holds before the TTL has ended")
		}
		time.Sleep(time.Millisecond)
		if !w.holds() || time.Since(w.Renewed) > 100*time.Millisecond {
			t.Fatal("the waiter does not hold with a fresh lease")
		}
	})
}

func TestAcquire_WaiterThatLeavesDoesNotPassTheLockOn(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		h := hold(t, s.Store, Request{Name: "l"})
		second, third := startWaiter(t, s.Store, Request{Name: "l"}), startWaiter(t, s.Store, Request{Name: "l"})
		s.Write(txn.Delete(get(t, s.Store, "l").Waiters[0].Key))
		<-second.done
		if second.err != ErrDropped {
			t.Errorf("the waiter whose key was deleted: %v", second.err)
		}
		time.Sleep(3 * ttl)
		if third.holds() {
			t.Fatal("two clients hold the lock")
		}
		if err := h.Release(t.Context()); err != nil || !third.holds() {
			t.Errorf("the last waiter has lost its place: %v", err)
		}
	})
}

func TestAcquire_HoldsOnlyAfterAllOlderKeysAreDeletedInAnyOrder(t *testing.T) {
	for seed := range uint64(30) {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			older := []string{"l/a", "l/b", "l/c", "l/d", "l/e"}
			for _, key := range older {
				s.Write(txn.Put(key, nil, 0))
			}
			w := startWaiter(t, s.Store, Request{Name: "l"})
			order := rand.New(rand.NewPCG(seed, 0)).Perm(len(older))
			for n, i := range order {
				s.Write(txn.Delete(older[i]))
				if holds := w.holds(); holds != (n == len(older)-1) {
					t.Fatalf("after the deletions %v, the waiter holds: %v", order[:n+1], holds)
				}
			}
		})
	}
}

func TestAcquire_CanceledRequestLeavesNothing(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		g := acquire(t, s.Store, Request{Name: "l"})
		ctx, cancel := context.WithCancel(t.Context())
		_, err := Acquire(ctx, s.Store, Request{Name: "l", TTL: ttl, Wait: Forever, Waiting: func(*BusyError) { cancel() }})
		if !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		wantKeys(t, s, g.Key, ClientPrefix+g.Key)
	})
}

func TestAcquire_RepeatsAWriteWhoseResponseWasLost(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		writes := 0
		lossy := s.Client(func(c memstore.Call) error {
			err := c.Execute()
			if c.Writes() {
				if writes++; writes == 1 {
					return rpctypes.ErrGRPCTimeout
				}
			}
			return err
		})
		g := acquire(t, lossy, Request{Name: "l", Wait: time.Minute})
		if l := get(t, s.Store, "l"); writes != 2 || l.Waiting != 0 || l.Holders[0].Token != g.Token {
			t.Errorf("%d writes, the token %d, %+v", writes, g.Token, l)
		}
	})
}

func TestAcquire_ReportsAFailureWithoutTimeToWait(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		failing := s.Client(func(c memstore.Call) error {
			if c.Writes() {
				return rpctypes.ErrGRPCNoLeader
			}
			return c.Execute()
		})
		_, err := Acquire(t.Context(), failing, Request{Name: "l", TTL: ttl})
		if !kvstore.Is(err, rpctypes.ErrNoLeader) || s.Leases() != 0 {
			t.Errorf("%v; %d leases remain", err, s.Leases())
		}
	})
}

func TestAcquire_NeedsNoPermissionForTheDescription(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		restricted := s.Client(func(c memstore.Call) error {
			if txn, ok := c.Request.(*pb.TxnRequest); ok && strings.Contains(txn.String(), ClientPrefix) {
				return rpctypes.ErrGRPCPermissionDenied
			}
			return c.Execute()
		})
		g := acquire(t, restricted, Request{Name: "l", Client: Client{Owner: "me"}})
		wantKeys(t, s, g.Key)
		if l := get(t, restricted, "l"); len(l.Holders) != 1 || l.Holders[0].String() != fmt.Sprintf("lease %x", g.Lease) {
			t.Errorf("%+v", l)
		}
	})
}

func TestAcquire_TicketKeepsItsPlace(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		first := acquire(t, s.Store, Request{Name: "l"})
		request := Request{Name: "l", TTL: ttl, Ticket: "ticket"}
		placed, err := Acquire(t.Context(), s.Store, request)
		if !errors.As(err, new(*BusyError)) {
			t.Fatal(err)
		}
		later := startWaiter(t, s.Store, Request{Name: "l"})
		release(t, s.Store, first)
		if g := acquire(t, s.Store, request); g.Token != placed.Token || later.holds() {
			t.Errorf("the ticket had the token %d, and holds with %d", placed.Token, g.Token)
		}
		request.Value = "other"
		if _, err := Acquire(t.Context(), s.Store, request); statusOf(err) != http.StatusBadRequest || later.holds() {
			t.Errorf("the ticket with another value: %v", err)
		}
		if g := acquire(t, s.Store, Request{Name: "other", Ticket: "ticket"}); g.Lease == placed.Lease {
			t.Error("two locks share the lease of a ticket")
		}
	})
}

func TestAcquire_ReportsAForeignKeyOnce(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		s.Write(txn.Put("l/config", nil, 0))
		reports := make(chan string, 100)
		w := startWaiter(t, s.Store, Request{Name: "l", Waiting: func(e *BusyError) { reports <- e.Error() }})
		time.Sleep(2 * ttl)
		if len(reports) != 1 || !strings.Contains(<-reports, `blocked by the key "l/config"`) {
			t.Error("the key was not reported exactly once")
		}
		s.Write(txn.Delete("l/config"))
		if !w.holds() {
			t.Error("the waiter does not hold after the key was deleted")
		}
	})
}

func TestSemaphore_AnyReleaseAdmitsOneWaiter(t *testing.T) {
	for released := range 3 {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			r := Request{Name: "l", Limit: 3}
			holders := []Grant{acquire(t, s.Store, r), acquire(t, s.Store, r), acquire(t, s.Store, r)}
			first, second := startWaiter(t, s.Store, r), startWaiter(t, s.Store, r)
			if first.holds() {
				t.Fatal("four clients hold")
			}
			release(t, s.Store, holders[released])
			if !first.holds() || second.holds() {
				t.Errorf("releasing holder %d did not admit exactly the first waiter", released)
			}
		})
	}
}

func TestSemaphore_RejectsAnotherLimit(t *testing.T) {
	for _, limits := range [][2]int{{1, 2}, {2, 1}, {2, 3}} {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			g := acquire(t, s.Store, Request{Name: "l", Limit: limits[0]})
			r := Request{Name: "l", TTL: ttl, Limit: limits[1], Wait: Forever, Ticket: "ticket"}
			if _, err := Acquire(t.Context(), s.Store, r); statusOf(err) != http.StatusConflict {
				t.Errorf("limits %v: %v", limits, err)
			}
			wantKeys(t, s, g.Key, ClientPrefix+g.Key)
		})
	}
}

// Clients contend while calls are delayed, and a tenth of the transactions fail before or after their execution.
func TestAcquire_NeverExceedsTheLimit(t *testing.T) {
	for limit := 1; limit <= 3; limit++ {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			var holders atomic.Int64
			var clients sync.WaitGroup
			for seed := range uint64(6) {
				random := rand.New(rand.NewPCG(seed, uint64(limit)))
				unreliable := s.Client(func(c memstore.Call) error {
					time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond)
					if c.Method != "Txn" || random.IntN(10) > 0 {
						return c.Execute()
					}
					if random.IntN(2) == 0 {
						_ = c.Execute()
					}
					return rpctypes.ErrGRPCTimeout
				})
				clients.Go(func() {
					for range 8 {
						g, err := Acquire(t.Context(), unreliable, Request{Name: "l", TTL: ttl, Limit: limit, Wait: time.Hour})
						if n := holders.Add(1); err != nil || n > int64(limit) {
							t.Errorf("%d holders with the limit %d: %v", n, limit, err)
						}
						time.Sleep(time.Duration(random.IntN(500)) * time.Millisecond)
						holders.Add(-1)
						if err := Release(t.Context(), s.Store, "l", g.Lease); err != nil {
							t.Error(err)
						}
					}
				})
			}
			clients.Wait()
			wantKeys(t, s)
		})
	}
}

// A waiter that renews its lease, but never learns that it is first, would block the lock for all clients.
func TestAcquire_SucceedsOnASlowNetwork(t *testing.T) {
	for _, readTime := range []time.Duration{ttl / 4, ttl * 2 / 5} {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			holder := hold(t, s.Store, Request{Name: "l"})
			slow := startWaiter(t, s.Client(func(c memstore.Call) error {
				if strings.HasSuffix(c.Method, "Txn") && !c.Writes() {
					time.Sleep(readTime)
				} else {
					time.Sleep(ttl / 4)
				}
				return c.Execute()
			}), Request{Name: "l", Timeout: ttl})
			time.Sleep(3 * ttl)
			release(t, s.Store, holder.Grant)
			time.Sleep(4 * readTime)
			if !slow.holds() {
				t.Errorf("with reads of %v, the waiter has not got the lock", readTime)
			}
		})
	}
}

func TestAcquire_StopsRenewingAnEntryThatItCannotRead(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		startWaiter(t, s.Client(func(c memstore.Call) error {
			if err := c.Execute(); !strings.HasSuffix(c.Method, "Txn") {
				return err
			}
			return rpctypes.ErrGRPCTimeout
		}), Request{Name: "l"})
		next := startWaiter(t, s.Store, Request{Name: "l"})
		time.Sleep(3 * ttl)
		if !next.holds() {
			t.Error("a waiter whose transactions time out blocks the lock")
		}
	})
}
