package queue

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestAcknowledge_SucceedsOnce(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.put(Put{})
		claim := c.take(Take{}, 1)
		if first, second := c.acknowledge(claim), c.acknowledge(claim); first != nil || second != ErrClaimGone {
			t.Errorf("%v, then %v", first, second)
		}
	})
}

func TestRenew_ExtendsOnlyItsOwnClaim(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.put(Put{})
		c.put(Put{})
		renewed := c.take(Take{TTL: 5 * time.Second}, 1)
		c.take(Take{TTL: 5 * time.Second}, 2) // on the same lease
		c.check(c.atNewHost().module.Renew(t.Context(), c.caller, name, renewed.Receipt, 20*time.Second))
		c.takeAfter(5*time.Second, 2)
		c.takeAfter(14*time.Second, 1)
	})
}

func TestRelease_BacksOffAndThenBuries(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.put(Put{Attempts: 4})
		claim := c.take(Take{}, 1)
		for _, seconds := range []int64{1, 2, 4} {
			if got := c.release(claim, Release{Delay: BackOff}); got != (Released{Delay: seconds}) {
				t.Fatalf("after attempt %d: %+v", claim.Attempts, got)
			}
			c.wantCounts(Info{Delayed: 1, Total: 1})
			claim = c.takeAfter(time.Duration(seconds)*time.Second, 1)
		}
		if got := c.release(claim, Release{Delay: BackOff, Error: "exit status 3"}); got != (Released{Dead: true}) {
			t.Fatalf("after the last attempt: %+v", got)
		}
		if p, err := Dead(t.Context(), c.store.Store, name, 0); err != nil || p.Jobs[0].Error != "exit status 3" {
			t.Errorf("%+v, %v", p, err)
		}
		if _, err := c.module.Release(t.Context(), c.caller, name, claim.Receipt, Release{}); err != ErrClaimGone {
			t.Errorf("the second release: %v", err)
		}
	})
}

func TestRelease_InterruptedAttemptDoesNotCount(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.put(Put{Attempts: 1})
		for range 3 {
			claim := c.take(Take{}, 1)
			if got := c.release(claim, Release{Delay: BackOff, Interrupted: true}); got != (Released{}) || claim.Attempts != 1 {
				t.Fatalf("attempt %d: %+v", claim.Attempts, got)
			}
		}
		if !c.release(c.take(Take{}, 1), Release{}).Dead {
			t.Error("the job has gained attempts")
		}
	})
}

func TestReserve_IsOnlyForWorkers(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		expecting := func(want bool) client {
			return c.as("", func(call memstore.Call) error {
				sent, _ := metadata.FromOutgoingContext(call.Context)
				if got := len(sent[extension.ReserveHeader]) > 0; call.Writes() && got != want {
					t.Errorf("reserve %v for %v", got, call.Request)
				}
				return call.Execute()
			})
		}
		expecting(false).put(Put{})
		worker := expecting(true)
		claim := worker.take(Take{}, 1)
		c.check(c.module.Renew(t.Context(), worker.caller, name, claim.Receipt, time.Minute))
		worker.release(claim, Release{Delay: BackOff})
	})
}

func TestLeases_AreSharedForASecondAndALimitedNumberOfKeys(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		l := c.module.queue(name).workerLeases
		want := func(leases, keys int, ttl time.Duration) {
			t.Helper()
			for range keys {
				_, err := l.get(t.Context(), c.caller, time.Now(), ttl)
				c.check(err)
			}
			if got := c.store.Leases(); got != leases {
				t.Fatalf("%d leases, want %d", got, leases)
			}
		}
		want(1, leaseKeysMax, time.Minute)
		want(2, 1, time.Minute)
		want(3, 1, 2*time.Minute)
		time.Sleep(999 * time.Millisecond)
		want(3, 1, time.Minute)
		time.Sleep(time.Millisecond)
		want(4, 1, time.Minute)
	})
}

func TestLeases_AreReplacedAfterARevocation(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.put(Put{})
		c.take(Take{}, 1)
		all, err := c.store.Lease.LeaseLeases(t.Context(), &pb.LeaseLeasesRequest{})
		c.check(err)
		_, err = c.store.Lease.LeaseRevoke(t.Context(), &pb.LeaseRevokeRequest{ID: all.Leases[0].ID})
		c.check(err)
		c.take(Take{}, 1)
		c.wantCounts(Info{Claimed: 1, Total: 1})
	})
}
