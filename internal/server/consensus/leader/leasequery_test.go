package leader

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A deletion is being applied. A revocation of lease 2 and a grant of lease 3 are committed behind it.
func TestRenew_DoesNotWaitForLongApply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var unapplied [][]byte
		for _, c := range []state.Command{
			{Kind: state.DeleteRange, Request: &pb.DeleteRangeRequest{Key: []byte("a")}},
			{Kind: state.LeaseRevoke, Request: &pb.LeaseRevokeRequest{ID: 2}},
			{Kind: state.LeaseGrant, Request: &pb.LeaseGrantRequest{ID: 3, TTL: 5}},
		} {
			command, err := c.Append(nil)
			if err != nil {
				t.Fatal(err)
			}
			unapplied = append(unapplied, command)
		}
		c := newTestCluster(t)
		m := c.newLeader(LeaseOptions{Lookahead: func(context.Context) ([][]byte, error) {
			time.Sleep(200 * time.Millisecond)
			return unapplied, nil
		}})
		m.lead(2)
		c.grant(1, 3)
		c.grant(2, 3)
		c.grant(5, 3) // its renewals are queued behind an undecided one
		c.set(func() { c.mu.slow = time.Hour })

		for time.Since(c.began) < 10*time.Second {
			ttls, err := m.TryRenew(t.Context(), []state.LeaseID{1, 2, 3, 4})
			if want := []int64{3, Undecided, Undecided, 0}; err != nil || !slices.Equal(ttls, want) {
				t.Fatalf("renewed for %v, %v; want %v", ttls, err, want)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if ttls, err := m.Renew(ctx, []state.LeaseID{2}); err == nil {
			t.Errorf("a revoked lease was renewed for %v", ttls)
		}
		c.at(11500*time.Millisecond, 1, 2, 5)
		c.at(12500*time.Millisecond, 1, 2)
	})
}

func TestRenew_PostponesExpiryWhileItIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		m := c.newLeader(LeaseOptions{Lookahead: func(context.Context) ([][]byte, error) {
			time.Sleep(time.Second)
			return nil, nil
		}})
		m.lead(2)
		c.grant(1, 5)
		c.grant(2, 5) // its renewals have not got through
		renewUntil := func(end time.Duration) {
			for time.Since(c.began) < end {
				if _, err := m.Renew(t.Context(), []state.LeaseID{1}); err != nil {
					t.Fatal(err)
				}
			}
		}
		renewUntil(9 * time.Second)
		c.at(9500*time.Millisecond, 1, 2)
		renewUntil(10 * time.Second)
		c.at(11*time.Second, 1)
	})
}
