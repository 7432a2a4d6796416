package services

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// heartbeatsOn opens a watch stream, and returns a function that sends a heartbeat on it.
func heartbeatsOn(t *testing.T, conn grpc.ClientConnInterface) func(...*heartbeatpb.Holding) *heartbeatpb.Response {
	stream, err := pb.NewWatchClient(conn).Watch(metadata.AppendToOutgoingContext(within(t), extension.HeartbeatHeader, "true"))
	must(t, err)
	must(t, stream.Send(resume.Create(&pb.WatchCreateRequest{Key: []byte("/shop/watched")})))
	if created, err := stream.Recv(); err != nil || heartbeatpb.Of(created).GetOffer() == nil {
		t.Fatalf("no offer in %v: %v", created, err)
	}
	return func(holdings ...*heartbeatpb.Holding) *heartbeatpb.Response {
		request := new(pb.WatchRequest)
		(&heartbeatpb.Extension{Request: &heartbeatpb.Request{Holdings: holdings, Periodic: true}}).AddTo(request)
		must(t, stream.Send(request))
		for {
			r, err := stream.Recv()
			must(t, err)
			if response := heartbeatpb.Of(r).GetResponse(); response != nil {
				return response
			}
		}
	}
}

// hold writes a key with a lease of a minute, and returns a holding for each of the two.
func hold(t *testing.T, c *cluster.Cluster, name string) (lease, key *heartbeatpb.Holding) {
	granted, err := c.Store().Grant(within(t), 60)
	must(t, err)
	put, err := c.Store().Put(within(t), name, "", clientv3.WithLease(granted.ID))
	must(t, err)
	return &heartbeatpb.Holding{Leases: []int64{int64(granted.ID)}},
		&heartbeatpb.Holding{Keys: []*heartbeatpb.Key{{Key: []byte(name), ModRevision: put.Header.Revision}}}
}

func TestHeartbeat_NeitherRenewsNorRevealsWhatAnotherUserOwns(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ownLease, ownKey := hold(t, c, "/shop/k")
		otherLease, otherKey := hold(t, c, "/bank/k")
		c.EnableUsers(map[string][]string{"shop": {"readwrite --prefix /shop/"}})
		time.Sleep(20 * time.Second)
		send := heartbeatsOn(t, kvstore.WithPassword(c.Members[0].User().Conn(), "shop", cluster.Password))
		r := send(otherLease, &heartbeatpb.Holding{Leases: []int64{7}}, ownLease, otherKey, ownKey)
		if want := []bool{false, false, true, false, true}; !slices.Equal(r.Intact, want) || !r.Authentication {
			t.Errorf("the response is %v, want %v", r, want)
		}
		for h, isRenewed := range map[*heartbeatpb.Holding]bool{ownLease: true, otherLease: false} {
			left, err := c.User().As("root").Client().TimeToLive(within(t), clientv3.LeaseID(h.Leases[0]))
			if err != nil || (left.TTL > 50) != isRenewed {
				t.Errorf("want renewed %t: %v, %v", isRenewed, left, err)
			}
		}
	})
}

func TestRenewals_AreNotConfirmedByALeaderWithoutAQuorum(t *testing.T) {
	withLargeFleet(t, func(t *testing.T, c *cluster.Cluster) {
		lease, _ := hold(t, c, "k")
		leader := c.Leader()
		send := heartbeatsOn(t, leader.User().Conn())
		renewals, err := pb.NewLeaseClient(leader.User().Conn()).LeaseKeepAlive(within(t))
		must(t, err)
		if r := send(lease); !slices.Equal(r.Intact, []bool{true}) {
			t.Fatalf("with a quorum: %v", r)
		}
		defer leader.CutOff()()
		must(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: lease.Leases[0]}))
		if r := send(lease); r.Confirms() {
			t.Errorf("the heartbeat was confirmed: %v", r)
		}
		if r, err := renewals.Recv(); err == nil {
			t.Errorf("the renewal was confirmed: %v", r)
		}
	})
}
