package members

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestCutOffMember_HandsCallsBack(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ctx, follower := within(t), c.Others(c.Leader())[0]
		heal := follower.CutOff()
		wait.For(t, "the follower to lose its leader", func() bool {
			s, err := c.Store().Status(ctx, follower.URL)
			return err == nil && s.Leader == 0
		})
		kv, asGoClient := pb.NewKVClient(follower.User().Conn()), metadata.AppendToOutgoingContext(ctx, "client-api-version", "3.7")
		asGoClient = metadata.AppendToOutgoingContext(asGoClient, extension.HandBackHeader, "true") // for short holds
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
		renewals, err := pb.NewLeaseClient(follower.User().Conn()).LeaseKeepAlive(asGoClient)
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

		alone := follower.User().Etcd()
		const puts = 6
		for range puts {
			// Equal requests with one deadline would look like attempts of a call that no other member has served.
			if _, err := c.Store().Put(within(t), "k", ""); err != nil {
				t.Errorf("a put with all endpoints: %v", err)
			}
		}
		waited := make(chan error, 1)
		go func() { _, err := alone.Put(ctx, "k", ""); waited <- err }()
		_, err = kv.Put(asGoClient, &pb.PutRequest{Key: []byte("later")}) // meanwhile the other put arrives
		want("a later put", err, fault.HandedBack)
		heal()
		if err := <-waited; err != nil {
			t.Errorf("a put with one endpoint: %v", err)
		}
		r, err := alone.Get(ctx, "", clientv3.WithPrefix())
		if err != nil || len(r.Kvs) != 1 || r.Kvs[0].Version != puts+1 {
			t.Errorf("each put that succeeded must be applied once, and no other: %v, %v", r, err)
		}
	})
}

// Patroni leaves a silent member after 3.3 s, but demotes its primary after an early error.
func TestCutOffMember_FailsRenewalsEarlyOnlyForClientsThatMoveOn(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ctx, follower := within(t), c.Others(c.Leader())[0]
		lease, err := c.Store().Grant(ctx, 600)
		must(t, err)
		u := follower.User()

		// Each stream is open before the cut, so it is not handed back.
		over := func(ctx context.Context, conn *grpc.ClientConn, headers ...string) func() {
			stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(metadata.AppendToOutgoingContext(ctx, headers...))
			must(t, err)
			renew := func() error {
				_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease.ID)}) // Recv returns the cause of an error
				return errorOf(stream.Recv())
			}
			must(t, renew())
			return func() {
				if renew() == nil {
					t.Errorf("a renewal with %v has succeeded", headers)
				}
			}
		}
		onStream := func(ctx context.Context, headers ...string) func() { return over(ctx, u.Conn(), headers...) }
		byGateway := func(u cluster.User) func() {
			return func() {
				r := u.Send("POST /v3/lease/keepalive", fmt.Sprintf(`{"ID": "%d"}`, lease.ID))
				want := `{"code":14,"message":"etcdserver: no leader","grpc_code":14,"http_code":503,"http_status":"Service Unavailable"}`
				if r.Status != http.StatusServiceUnavailable || r.Field("error") != want {
					t.Errorf("the gateway has responded %d %s", r.Status, r.Body)
				}
			}
		}
		clients := []struct {
			name  string
			early bool
			renew func()
		}{
			{"etcd's Go client", true, onStream(ctx, "client-api-version", "3.7")},
			{"etcd's Go client, requiring a leader", true, onStream(clientv3.WithRequireLeader(ctx), "client-api-version", "3.7")},
			{"the proxy", true, onStream(ctx, extension.FailoverHeader, "true")},
			{"Node's etcd3", true, over(ctx, u.Conn(grpc.WithUserAgent("grpc-node-js/1.14.0")))},
			{"another gRPC library", false, onStream(ctx)},
			{"the gateway", false, byGateway(u)},
			{"the gateway, with a version", false, byGateway(u.With("Grpc-Metadata-Client-Api-Version", "3.7"))},
		}
		defer follower.CutOff()()
		var renewals sync.WaitGroup
		for _, client := range clients {
			renewals.Go(func() {
				began := time.Now()
				client.renew()
				if took := time.Since(began); took < time.Second || (took < 3*time.Second) != client.early {
					t.Errorf("%s has waited for %v", client.name, took)
				}
			})
		}
		renewals.Wait()
	})
}

func TestStartingMember_CostsNoStreamedList(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ctx, follower := within(t), c.Others(c.Leader())[0]
		heal := follower.CutOff()
		follower.Kill()
		follower.Launch()
		wait.For(t, "the member to listen", func() bool {
			_, err := c.Store().Status(ctx, follower.URL)
			return err == nil
		})
		list := func(etcd *clientv3.Client) {
			stream, err := etcd.GetStream(ctx, "", clientv3.WithPrefix())
			if err == nil {
				_, err = clientv3.GetStreamToGetResponse(stream)
			}
			if err != nil {
				t.Errorf("a list at %s: %v", etcd.Endpoints(), err)
			}
		}

		// A client that knows no other member waits for this one.
		alone, all := follower.User().Etcd(), c.User().Etcd()
		var waiting, lists sync.WaitGroup
		waiting.Go(func() { list(alone) })
		for range 10 {
			lists.Go(func() {
				for range 10 {
					list(all)
				}
			})
		}
		lists.Wait()
		heal()
		waiting.Wait()
		follower.AwaitReady()
	})
}

// A member diverts etcd's client by ending its connection. The watches of a pool would keep that one open beside its successor.
func TestStartingMember_KeepsTheConnectionOfAPool(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		follower := c.Others(c.Leader())[0]
		heal := follower.CutOff()
		follower.Kill()
		follower.Launch()
		time.Sleep(5 * time.Second)
		p := follower.User().Client()
		<-p.Watch(t.Context(), "k", clientv3.WithCreatedNotify())
		time.AfterFunc(time.Second, heal)
		stream, err := p.GetStream(within(t), "", clientv3.WithPrefix())
		must(t, err)
		_, err = clientv3.GetStreamToGetResponse(stream)
		must(t, err)
		for range 20 { // an idle watch would open a new stream, to search for a leader
			_, err := p.Put(within(t), "k", "")
			must(t, err)
			time.Sleep(500 * time.Millisecond)
		}
		if dialed, _ := c.Sockets.Connections(); len(dialed) != 1 {
			t.Errorf("the client has connections to %v", dialed)
		}
	})
}
