package scenarios

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/format/heartbeatpb"
)

// heartbeatsOn opens a watch stream, and returns a function that sends a heartbeat on it.
func heartbeatsOn(t *testing.T, conn grpc.ClientConnInterface) func(...*heartbeatpb.Holding) *heartbeatpb.Response {
	stream, err := pb.NewWatchClient(conn).Watch(metadata.AppendToOutgoingContext(within(t), heartbeatpb.Header, "true"))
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
func (c *cluster) hold(name string) (lease, key *heartbeatpb.Holding) {
	granted, err := c.all.Grant(within(c.t), 60)
	must(c.t, err)
	put, err := c.all.Put(within(c.t), name, "", clientv3.WithLease(granted.ID))
	must(c.t, err)
	return &heartbeatpb.Holding{Leases: []int64{int64(granted.ID)}},
		&heartbeatpb.Holding{Keys: []*heartbeatpb.Key{{Key: []byte(name), ModRevision: put.Header.Revision}}}
}

func TestHeartbeat_NeitherRenewsNorRevealsWhatAnotherUserOwns(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		ownLease, ownKey := c.hold("/shop/k")
		otherLease, otherKey := c.hold("/bank/k")
		c.enableUsers()
		time.Sleep(20 * time.Second)
		send := heartbeatsOn(t, coord.WithPassword(c.members[0].dial(), "shop", "shop"))
		r := send(otherLease, &heartbeatpb.Holding{Leases: []int64{7}}, ownLease, otherKey, ownKey)
		if want := []bool{false, false, true, false, true}; !slices.Equal(r.Intact, want) || !r.Authentication {
			t.Errorf("the response is %v, want %v", r, want)
		}
		for h, isRenewed := range map[*heartbeatpb.Holding]bool{ownLease: true, otherLease: false} {
			left, err := c.program("root", c.urls()...).TimeToLive(within(t), clientv3.LeaseID(h.Leases[0]))
			if err != nil || (left.TTL > 50) != isRenewed {
				t.Errorf("want renewed %t: %v, %v", isRenewed, left, err)
			}
		}
	})
}

func TestRenewals_AreNotConfirmedByALeaderWithoutAQuorum(t *testing.T) {
	withLargeFleet(t, func(t *testing.T, c *cluster) {
		lease, _ := c.hold("k")
		leader := c.leader()
		send := heartbeatsOn(t, leader.dial())
		renewals, err := pb.NewLeaseClient(leader.dial()).LeaseKeepAlive(within(t))
		must(t, err)
		if r := send(lease); !slices.Equal(r.Intact, []bool{true}) {
			t.Fatalf("with a quorum: %v", r)
		}
		defer leader.cutOff()()
		must(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: lease.Leases[0]}))
		if r := send(lease); r.Confirms() {
			t.Errorf("the heartbeat was confirmed: %v", r)
		}
		if r, err := renewals.Recv(); err == nil {
			t.Errorf("the renewal was confirmed: %v", r)
		}
	})
}
