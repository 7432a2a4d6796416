package kvorumtest_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/kvorumtest"
	"github.com/kvorum/kvorum/proxy"
	"github.com/kvorum/kvorum/rpc"
	"github.com/kvorum/kvorum/test/wait"
)

// plainKV returns a client of an endpoint that retries nothing.
func plainKV(t *testing.T, endpoint string) pb.KVClient {
	t.Helper()
	return pb.NewKVClient(plainConn(t, endpoint))
}

func plainConn(t *testing.T, endpoint string) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(strings.TrimPrefix(endpoint, "http://"),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// cutOff disconnects a follower, and returns its number once it knows no leader.
func cutOff(ctx context.Context, t *testing.T, c *kvorumtest.Cluster) int {
	t.Helper()
	follower := (c.Leader() + 1) % 3
	c.Partition(follower)
	wait.For(t, "the follower to lose its leader", func() bool {
		s, err := c.Client().Status(ctx, c.Endpoints()[follower])
		return err == nil && s.Leader == 0
	})
	return follower
}

func TestCutOffMember_HandsCallsBack(t *testing.T) {
	testenv.Full(t)
	// The long election timeout keeps an overloaded machine from disturbing the majority.
	c, ctx := kvorumtest.Start(t, 3, "--election-timeout=3000"), within(t, 2*testTimeout)
	endpoint := c.Endpoints()[cutOff(ctx, t, c)]
	kv, asGoClient := plainKV(t, endpoint), metadata.AppendToOutgoingContext(ctx, "client-api-version", "3.7")
	asGoClient = metadata.AppendToOutgoingContext(asGoClient, rpc.HandBack, "true") // for short holds
	want := func(what string, err error, f *fault.Fault) {
		t.Helper()
		if status.Convert(err).Message() != f.Text {
			t.Errorf("%s: %v, want %v", what, err, f)
		}
	}
	_, err := kv.Put(asGoClient, &pb.PutRequest{Key: []byte("handed back")})
	want("a put", err, fault.HandedBack)
	_, err = kv.Range(asGoClient, &pb.RangeRequest{Key: []byte("k")})
	want("a linearizable read", err, fault.HandedBack)
	renewals, err := pb.NewLeaseClient(plainConn(t, endpoint)).LeaseKeepAlive(asGoClient)
	if err == nil {
		_ = renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}) // Recv returns the cause of an error
		_, err = renewals.Recv()
	}
	want("a keep-alive", err, fault.HandedBack)
	_, err = kv.Put(clientv3.WithRequireLeader(asGoClient), &pb.PutRequest{Key: []byte("handed back")})
	want("a put that requires a leader", err, fault.NoLeader)
	if _, err := kv.Range(asGoClient, &pb.RangeRequest{Key: []byte("k"), Serializable: true}); err != nil {
		t.Errorf("a serializable read: %v", err)
	}

	alone := clientOf(t, endpoint)
	const puts = 6
	for range puts {
		if _, err := c.Client().Put(ctx, "k", ""); err != nil {
			t.Errorf("a put with all endpoints: %v", err)
		}
	}
	waited := make(chan error, 1)
	go func() { _, err := alone.Put(ctx, "k", ""); waited <- err }()
	_, err = kv.Put(asGoClient, &pb.PutRequest{Key: []byte("later")}) // meanwhile the other put arrives
	want("a later put", err, fault.HandedBack)
	c.Heal()
	if err := <-waited; err != nil {
		t.Errorf("a put with one endpoint: %v", err)
	}
	r, err := alone.Get(ctx, "", clientv3.WithPrefix())
	if err != nil || len(r.Kvs) != 1 || r.Kvs[0].Version != puts+1 {
		t.Errorf("each put that succeeded must be applied once, and no other: %v, %v", r, err)
	}
}

// failedPuts sends 100 puts a second for 12 s, each with a deadline of 5 s, and returns how many fail. It calls
// disturb after 2 s.
func failedPuts(t *testing.T, client *clientv3.Client, disturb func()) int64 {
	var failed atomic.Int64
	var puts sync.WaitGroup
	due := make(chan struct{})
	puts.Go(func() {
		began := time.Now()
		for i := range 1200 {
			time.Sleep(time.Until(began.Add(time.Duration(i) * 10 * time.Millisecond)))
			if i == 200 {
				close(due)
			}
			puts.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				if _, err := client.Put(ctx, fmt.Sprint(i), ""); err != nil {
					failed.Add(1)
				}
			})
		}
	})
	<-due
	disturb()
	puts.Wait()
	t.Logf("%d of 1200 puts failed", failed.Load())
	return failed.Load()
}

// throughProxy returns a client of a proxy for the cluster.
func throughProxy(t *testing.T, c *kvorumtest.Cluster) *clientv3.Client {
	t.Helper()
	listening, ended := make(chan net.Addr, 1), make(chan error, 1)
	o := proxy.Options{Endpoints: c.Endpoints(), Listen: "127.0.0.1:0", Listening: func(a net.Addr) { listening <- a }}
	go func() { ended <- proxy.Run(t.Context(), o) }()
	select {
	case err := <-ended:
		t.Fatal(err)
		return nil
	case addr := <-listening:
		t.Cleanup(func() { <-ended })
		return clientOf(t, addr.String())
	}
}

func clientOf(t *testing.T, endpoints ...string) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// TestOneBadMember measures the figures in docs/reliability.md. It needs an idle machine.
func TestOneBadMember(t *testing.T) {
	testenv.Campaign(t)
	for name, connect := range map[string]func(*testing.T, *kvorumtest.Cluster) *clientv3.Client{
		"cut off":                 func(_ *testing.T, c *kvorumtest.Cluster) *clientv3.Client { return c.Client() },
		"cut off, behind a proxy": throughProxy,
	} {
		t.Run(name, func(t *testing.T) {
			c := kvorumtest.Start(t, 3)
			follower := (c.Leader() + 1) % 3
			if n := failedPuts(t, connect(t, c), func() { c.Partition(follower) }); n > 40 {
				t.Error("want at most 40")
			}
		})
	}
	t.Run("starting", func(t *testing.T) {
		c := kvorumtest.Start(t, 3)
		follower := (c.Leader() + 1) % 3
		c.Stop(follower)
		for i := range 100 { // for it to catch up with
			if _, err := c.Client().Put(t.Context(), fmt.Sprint("large", i), strings.Repeat("v", 1<<20)); err != nil {
				t.Fatal(err)
			}
		}
		if n := failedPuts(t, clientOf(t, c.Endpoints()...), func() { c.Restart(follower) }); n > 0 {
			t.Error("want none")
		}
	})
}

func TestStartingMember_CostsNoStreamedList(t *testing.T) {
	testenv.Full(t)
	c, ctx := kvorumtest.Start(t, 3, "--election-timeout=3000"), within(t, 2*testTimeout)
	follower := (c.Leader() + 1) % 3
	c.Partition(follower)
	c.Kill(follower)
	var running sync.WaitGroup
	defer running.Wait()
	defer c.Heal()
	endpoints := c.Endpoints()
	running.Go(func() { c.Restart(follower) })
	wait.For(t, "the member to listen", func() bool {
		_, err := c.Client().Status(ctx, endpoints[follower])
		return err == nil
	})
	list := func(client *clientv3.Client) {
		stream, err := client.GetStream(ctx, "", clientv3.WithPrefix())
		if err == nil {
			_, err = clientv3.GetStreamToGetResponse(stream)
		}
		if err != nil {
			t.Errorf("a list at %s: %v", client.Endpoints(), err)
		}
	}

	// A client that knows no other member waits for this one.
	alone, all := clientOf(t, endpoints[follower]), clientOf(t, endpoints...)
	running.Go(func() { list(alone) })
	var lists sync.WaitGroup
	for range 10 {
		lists.Go(func() {
			for range 10 {
				list(all)
			}
		})
	}
	lists.Wait()
}
