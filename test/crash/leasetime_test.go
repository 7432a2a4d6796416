//go:build process

package crash

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/network"
)

func TestAbandonedLease_ExpiresWhileLeadersChange(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := newCluster(t, 3, []string{"--logger=zap"})
	const ttl, term = 6, 3 * time.Second
	granting := time.Now()
	lease, err := c.c.Grant(t.Context(), ttl)
	if err != nil {
		t.Fatal(err)
	}
	for terms := 0; ; terms++ {
		left, err := c.c.TimeToLive(t.Context(), lease.ID)
		if err == nil && left.TTL < 0 {
			break
		}
		if time.Since(granting) > timeout {
			t.Fatalf("after %d terms: %v, %v", terms, left, err)
		}
		lead := c.leader()
		_, _ = lead.client.MoveLeader(t.Context(), c.others(lead)[0].id) // or it has just lost its leadership
		time.Sleep(term)
	}
	if took := time.Since(granting); took < ttl*time.Second {
		t.Errorf("it expired after %v", took)
	}
}

// The only member stays leader while it is suspended, so no election restarts the timers.
func TestLease_SurvivesASuspendedServer(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := newCluster(t, 1, []string{"--logger=zap"})
	const ttl = 5
	lease, err := c.c.Grant(t.Context(), ttl)
	if err == nil {
		_, err = c.c.KeepAliveOnce(t.Context(), lease.ID)
	}
	if err != nil {
		t.Fatal(err)
	}
	resume := paused(c.members[0])
	time.Sleep((ttl + 1) * time.Second)
	resumed := time.Now()
	resume()
	c.await("the end of the abandoned lease", func() bool {
		left, err := c.c.TimeToLive(t.Context(), lease.ID)
		return err == nil && left.TTL < 0
	})
	if lived := time.Since(resumed); lived < ttl*time.Second {
		t.Errorf("the lease expired %v after the server resumed, before its client could renew it", lived)
	}
}

// The client then has time to use another member. The error is not "no leader", on which Go's client gives up leases.
func TestKeepAlive_EndsEarlyAtMemberThatIsCutOff(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	// Requests time out after 5 s and two election timeouts.
	c := &cluster{t: t, network: network.New(), flags: clusterFlags}
	c.bootstrap(3)
	lease, err := c.c.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	m := c.others(c.leader())[0]
	out, in := c.around(m)
	c.network.Set(network.Fault{Hold: true}, append(out, in...)...)

	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	stream, err := pb.NewLeaseClient(m.client.ActiveConnection()).LeaseKeepAlive(ctx)
	if err == nil {
		err = stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease.ID)})
	}
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	_, err = stream.Recv()
	t.Logf("ended after %v", time.Since(began))
	const want = "etcdserver: request timed out, possibly due to connection lost"
	if s := status.Convert(err); s.Code() != codes.Unavailable || s.Message() != want {
		t.Errorf("it ended with %v", err)
	}
}
