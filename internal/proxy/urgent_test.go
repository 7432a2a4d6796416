//go:build process

package proxy_test

import (
	"regexp"
	"strconv"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// All clients of a proxy share its connection to a member, and thus the member's memory for one connection.
func TestKeepAlive_PassesWhileWaitingCallsFillTheConnection(t *testing.T) {
	testenv.Full(t)
	s := process.Start(t, process.Options{Flags: []string{"--max-client-memory=2MiB"}})
	ctx, direct := t.Context(), s.Dial(t)
	lease, err := pb.NewLeaseClient(direct).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})
	if err != nil {
		t.Fatal(err)
	}
	name := []byte("election")
	_, err = electionpb.NewElectionClient(direct).Campaign(ctx, &electionpb.CampaignRequest{Name: name, Lease: lease.ID})
	if err != nil {
		t.Fatal(err)
	}
	address := run(t, proxy.Options{Endpoints: []string{s.ClientAddr}})
	greedy, other := client(t, address).ActiveConnection(), client(t, address).ActiveConnection()

	observers := 0
	for ; observe(t, greedy, name) == nil; observers++ {
		if observers > 10_000 {
			t.Fatal("the member accepts any number of observers")
		}
	}
	if observers == 0 {
		t.Fatal("the member accepts no observer")
	}

	// The proxy checks the member's health once a second, and ends the streams to an unhealthy one.
	ranges := func() int {
		_, metrics := get(t, s.ClientURL()+"/metrics")
		n, _ := strconv.Atoi(regexp.MustCompile(`(?m)^etcd_mvcc_range_total (\d+)`).FindStringSubmatch(metrics)[1])
		return n
	}
	before := ranges()
	wait.For(t, "a health check", func() bool { return ranges() > before })

	for via, conn := range map[string]*grpc.ClientConn{"another client": other, "the same client": greedy} {
		stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
		if err == nil {
			err = stream.Send(&pb.LeaseKeepAliveRequest{ID: lease.ID})
		}
		if err != nil {
			t.Fatal(err)
		}
		renewed := make(chan int64, 1)
		go func() {
			r, _ := stream.Recv()
			renewed <- r.GetTTL()
		}()
		wait.For(t, "the renewal by "+via, func() bool { return len(renewed) > 0 })
		if ttl := <-renewed; ttl != lease.TTL {
			t.Errorf("the renewal by %s has the TTL %d", via, ttl)
		}
	}
}

// observe opens a stream that stays open until the test ends.
func observe(t *testing.T, conn *grpc.ClientConn, name []byte) error {
	stream, err := electionpb.NewElectionClient(conn).Observe(t.Context(), &electionpb.LeaderRequest{Name: name})
	if err == nil {
		_, err = stream.Recv()
	}
	return err
}
