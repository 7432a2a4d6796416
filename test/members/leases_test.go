package members

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestLeases_SurviveRestarts(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ctx := within(t)
		grant := func(key string, ttl int64) clientv3.LeaseID {
			lease, err := c.Store().Grant(ctx, ttl)
			must(t, err)
			must(t, errorOf(c.Store().Put(ctx, key, "", clientv3.WithLease(lease.ID))))
			return lease.ID
		}
		const shortTTL = 10
		long, granting := grant("long", 1000), time.Now()
		short := grant("short", shortTTL)
		for _, m := range c.Members {
			m.Kill()
		}
		c.StartAll()

		awaitExpiry(t, c.Members[0].User().Etcd(), short)
		if lived := time.Since(granting); lived < shortTTL*time.Second {
			t.Errorf("a lease expired after %v", lived)
		}
		c.AwaitEqual()
		for _, m := range c.Members {
			own := m.User().Etcd()
			r, err := own.TimeToLive(ctx, long, clientv3.WithAttachedKeys())
			if err != nil || r.GrantedTTL != 1000 || r.TTL < 900 || len(r.Keys) != 1 || string(r.Keys[0]) != "long" {
				t.Errorf("%s: %v, %v", m.Name, r, err)
			}
			all, err := own.Leases(ctx)
			if err != nil || !slices.Equal(all.Leases, []clientv3.LeaseStatus{{ID: long}}) {
				t.Errorf("%s: %v, %v", m.Name, all, err)
			}
		}
	})
}

func awaitExpiry(t *testing.T, c *clientv3.Client, id clientv3.LeaseID) {
	t.Helper()
	wait.For(t, "the end of the lease", func() bool {
		time.Sleep(100 * time.Millisecond)
		left, err := c.TimeToLive(t.Context(), id)
		return err == nil && left.TTL < 0
	})
}

// Each leader stays for half of the TTL.
func TestAbandonedLease_ExpiresWhileLeadersChange(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		const ttl, term = 6, 3 * time.Second
		ctx, granting := within(t), time.Now()
		lease, err := c.Store().Grant(ctx, ttl)
		must(t, err)
		wait.For(t, "the end of the lease", func() bool {
			leader := c.Leader()
			must(t, errorOf(leader.User().Etcd().MoveLeader(ctx, c.Others(leader)[0].ID())))
			time.Sleep(term)
			left, err := c.Store().TimeToLive(ctx, lease.ID)
			return err == nil && left.TTL < 0
		})
		if lived := time.Since(granting); lived < ttl*time.Second {
			t.Errorf("the lease expired after %v", lived)
		}
	})
}

// The client then has time to use another member. The error is not "no leader", on which Go's client gives up leases.
func TestKeepAlive_EndsEarlyAtMemberThatIsCutOff(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ctx := within(t)
		lease, err := c.Store().Grant(ctx, 600)
		must(t, err)
		follower := c.Others(c.Leader())[0]
		stream, err := pb.NewLeaseClient(follower.User().Etcd().ActiveConnection()).LeaseKeepAlive(ctx)
		must(t, err)
		renew := func() error {
			must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease.ID)}))
			return errorOf(stream.Recv())
		}
		must(t, renew()) // the member would hand back a stream that is opened after the cut
		follower.CutOff()
		began := time.Now()
		err = renew()
		const want = "etcdserver: request timed out, possibly due to connection lost"
		if s := status.Convert(err); s.Code() != codes.Unavailable || s.Message() != want || time.Since(began) > 5*time.Second {
			t.Errorf("the stream ended after %v with %v", time.Since(began), err)
		}
	})
}

// With five members, a read at a follower takes two round trips. That is longer than the interval between its retries.
func TestReadsAndRenewals_SucceedAt300msRoundTrip(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 5}, func(t *testing.T, c *cluster.Cluster) {
		ctx := within(t)
		for _, m := range c.Members {
			m.Host.SetDistance(75 * time.Millisecond) // it applies at both ends, in each direction
		}
		lease, err := c.Store().Grant(ctx, 200)
		must(t, err)
		for _, m := range c.Members {
			if _, err := pb.NewKVClient(m.User().Conn()).Range(ctx, &pb.RangeRequest{Key: []byte("key")}); err != nil {
				t.Errorf("a read at %s: %v", m.Name, err)
			}
			if _, err := m.User().Etcd().KeepAliveOnce(ctx, lease.ID); err != nil {
				t.Errorf("a renewal at %s: %v", m.Name, err)
			}
		}
	})
}
