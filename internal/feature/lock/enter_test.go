package lock

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// recording returns a client, and a function that returns its calls since the last time.
func recording(s *memstore.Store) (_ kvstore.Store, calls func() string) {
	methods := make(chan string, 100)
	client := s.Client(func(c memstore.Call) error { methods <- c.Method; return c.Execute() })
	client.TxnLeases = new(extension.TxnLeaseSupport)
	return client, func() string {
		synctest.Wait()
		var all []string
		for len(methods) > 0 {
			all = append(all, <-methods)
		}
		return strings.Join(all, " ")
	}
}

func TestHold_CallsOfAFreeLock(t *testing.T) {
	const combined, separate = "Txn LeaseRevoke", "LeaseGrant Txn LeaseRevoke"
	for _, c := range []struct {
		omits bool
		ttl   time.Duration
		want  []string
	}{
		{false, ttl, []string{combined, combined}},
		{true, ttl, []string{"Txn " + separate, separate}},
		{false, time.Minute, []string{separate}},
	} {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			s.OmitsGrants = c.omits
			client, calls := recording(s)
			for _, want := range c.want {
				h, err := Hold(t.Context(), client, Request{Name: "/kvorum", TTL: c.ttl}) // the description is below this name
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Millisecond)
				err = h.Release(t.Context())
				if got := calls(); got != want || err != nil || h.TTL != c.ttl || s.Leases() != 0 {
					t.Errorf("%+v: the calls %q, the TTL %v, %d leases: %v", c, got, h.TTL, s.Leases(), err)
				}
			}
		})
	}
}

func TestAcquire_NextWaiterNeedsNoCallWhileItsLeaseIsFresh(t *testing.T) {
	for wait, want := range map[time.Duration]string{ttl / 25: "", ttl / 5: "LeaseKeepAlive Txn"} {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			holder := acquire(t, s.Store, Request{Name: "l"})
			client, calls := recording(s)
			w := startWaiter(t, client, Request{Name: "l"})
			time.Sleep(wait)
			calls()
			release(t, s.Store, holder)
			if got := calls(); got != want || !w.holds() {
				t.Errorf("after %v: the calls %q; holds: %v", wait, got, w.holds())
			}
		})
	}
}

func TestAcquire_WaiterThatIsDeletedWithTheHolderDoesNotHold(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		holder, w := acquire(t, s.Store, Request{Name: "l"}), startWaiter(t, s.Store, Request{Name: "l"})
		s.Write(txn.Delete(holder.Key), txn.Delete(get(t, s.Store, "l").Waiters[0].Key))
		<-w.done
		if w.err != ErrDropped {
			t.Error(w.err)
		}
	})
}

func TestAcquire_DoesNotTrustALateResponse(t *testing.T) {
	withStore(t, func(t *testing.T, s *memstore.Store) {
		late := s.Client(func(c memstore.Call) error {
			if c.Writes() {
				defer time.Sleep(3 * time.Second)
			}
			return c.Execute()
		})
		if _, err := Acquire(t.Context(), late, Request{Name: "l", TTL: 2 * time.Second}); err != ErrDropped {
			t.Error(err)
		}
	})
}

func TestAcquire_CancellationWaitsForTheFirstRequest(t *testing.T) {
	for _, delay := range []time.Duration{settleTime / 2, time.Hour} {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			slow := s.Client(func(c memstore.Call) error {
				err := c.Execute()
				if !c.Writes() {
					return err
				}
				cancel()
				select {
				case <-time.After(delay):
					return err
				case <-c.Context.Done():
					return status.FromContextError(c.Context.Err()).Err()
				}
			})
			began := time.Now()
			_, err := Acquire(ctx, slow, Request{Name: "l", TTL: ttl})
			canceled := errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled
			if took := time.Since(began); !canceled || took != min(delay, settleTime) {
				t.Errorf("after %v: %v", took, err)
			}
			wantKeys(t, s)
		})
	}
}

func TestAcquire_ReadsSeparatelyIfItsWriteCannot(t *testing.T) {
	for _, f := range []*fault.Fault{fault.TxnTooCostly, fault.ResponseGone} {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			acquire(t, s.Store, Request{Name: "l"})
			client := s.Client(func(c memstore.Call) error {
				if !c.Writes() || c.Request.(*pb.TxnRequest).Success[1].GetRequestRange() == nil {
					return c.Execute()
				}
				if f == fault.ResponseGone {
					_ = c.Execute()
				}
				return status.Error(codes.Code(f.Code), f.Text)
			})
			if _, err := Acquire(t.Context(), client, Request{Name: "l", TTL: ttl}); !errors.As(err, new(*BusyError)) {
				t.Errorf("after %q: %v", f, err)
			}
		})
	}
}
