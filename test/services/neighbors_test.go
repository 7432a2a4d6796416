package services

import (
	"context"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestIdleConnections_ChangeNothing(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		crowd(t, c)
		setPool(t, c, "first")
		spreadMachines(t, c, 3, "", c.URLs()...)
		if r := heartbeatsOn(t, c.Members[0].User().Conn())(); r.IntervalMs > 100 {
			t.Errorf("the member paces its clients: %v", r)
		}

		put, err := c.Store().Put(within(t), "/app/pool", "second")
		must(t, err)
		time.Sleep(500 * time.Millisecond)
		reports, err := c.Store().Get(within(t), "/kvorum/services/kvorum-sync.state/", clientv3.WithPrefix(), clientv3.WithMinModRev(put.Header.Revision))
		must(t, err)
		if len(reports.Kvs) != 3 {
			t.Errorf("%d of 3 machines have reported", len(reports.Kvs))
		}
	})
}

func TestLargeFleet_DelaysNoRenewalOfEtcdsClients(t *testing.T) {
	withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
		lease, _ := hold(t, c, "k")
		conn := c.Members[0].User().Conn()
		if r := heartbeatsOn(t, conn)(); r.IntervalMs < 3000 {
			t.Fatalf("the member does not pace its clients: %v", r)
		}
		renewals, err := pb.NewLeaseClient(conn).LeaseKeepAlive(within(t))
		must(t, err)
		time.Sleep(3 * time.Second)
		began := time.Now()
		must(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: lease.Leases[0]}))
		if _, err := renewals.Recv(); err != nil || time.Since(began) > 20*time.Millisecond {
			t.Errorf("the renewal has taken %v: %v", time.Since(began), err)
		}
	})
}

func TestLargeFleet_LeavesAMemberThatWasSlowBeforeItFroze(t *testing.T) {
	testenv.Full(t)
	withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
		setPool(t, c, "first")
		all := spreadMachines(t, c, 18, "", c.URLs()...)
		for _, m := range c.Others(c.Leader()) { // an election would extend the leases
			for _, length := range []time.Duration{2 * time.Second, 15 * time.Second} {
				thaw := m.Freeze()
				time.Sleep(length)
				thaw()
				time.Sleep(time.Second)
			}
		}
		expectRecovery(t, c, all, 10*time.Second)
	})
}

func TestTurns_OfOneUserDoNotBlockAnother(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		c.EnableUsers(map[string][]string{"shop": {"readwrite --prefix /shop/"}})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		filled := time.Now()
		for _, m := range c.Members {
			turns := heartbeatpb.NewTurnsClient(kvstore.WithPassword(m.User().Conn(), "shop", cluster.Password))
			for range 500 { // none of them ends its turn
				_, err := turns.Take(ctx, new(heartbeatpb.TurnRequest))
				must(t, err)
			}
		}
		proxy := c.StartProxy("/team")
		for i, urls := range [][]string{c.URLs(), {proxy.URL}} {
			// The seats become free once a second, at slightly different times on each member. A load begins halfway between.
			time.Sleep(1500*time.Millisecond - time.Since(filled)%time.Second)
			began := time.Now()
			_, err := c.User().As("root").At(urls...).Client().Resolve(within(t), fmt.Sprint("service", i))
			if took := time.Since(began); err != nil || took > 1100*time.Millisecond || took < 100*time.Millisecond {
				t.Errorf("%v: want a wait for the next free seat, but the load has taken %v: %v", urls, took, err)
			}
		}
	})
}
