//go:build process

package crash

import (
	"context"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/network"
)

// A member that resumes after a freeze still trusts its leader. The test holds its traffic, so it cannot catch up.
func TestResumedMember_HandsWritesBackUntilItHasCaughtUp(t *testing.T) {
	testenv.Campaign(t)
	const electionTimeout = 3 * time.Second
	c := &cluster{t: t, network: network.New(), flags: []string{"--election-timeout=3000"}}
	c.bootstrap(3)
	follower := c.others(c.leader())[0]
	conn, err := grpc.NewClient(follower.addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	put := func() error {
		ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), extension.HandBackHeader, "true"), timeout)
		defer cancel()
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("key")})
		return err
	}
	caughtUp := func() bool {
		ctx := metadata.AppendToOutgoingContext(t.Context(), extension.CaughtUpHeader, "true")
		r, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
		return err == nil && r.Status == healthpb.HealthCheckResponse_SERVING
	}
	c.await("a put before the freeze", func() bool { return put() == nil })

	resume, links := paused(follower), slices.Concat(c.around(follower))
	c.network.Set(network.Fault{Hold: true}, links...)
	<-time.After(electionTimeout + time.Second)
	resume()
	<-time.After(electionTimeout / 2) // the member has processed a tick, but has not given up on its leader
	if err := put(); status.Convert(err).Message() != fault.HandedBack.Text {
		t.Errorf("a put after the freeze: %v, want %v", err, fault.HandedBack)
	}
	if caughtUp() {
		t.Error("the member passes probes before it has caught up")
	}

	c.network.Set(network.Fault{}, links...)
	c.await("a probe to pass", caughtUp)
	c.await("a put after the member has caught up", func() bool { return put() == nil })
}
