package members

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A client that lists all members may send a removal to the member that it removes. The others disconnect that member when
// they have applied the removal, which may be before the member has learned of the commit.
func TestRemove_SucceedsAtTheRemovedMember(t *testing.T) {
	follower := func(c *cluster.Cluster) *cluster.Member { return c.Others(c.Leader())[0] }
	byGRPC := func(t *testing.T, m *cluster.Member, id uint64, remaining int) {
		r, err := pb.NewClusterClient(m.User().Conn()).MemberRemove(within(t), &pb.MemberRemoveRequest{ID: id})
		must(t, err)
		if len(r.Members) != remaining || slices.ContainsFunc(r.Members, func(m *pb.Member) bool { return m.ID == id }) || r.Header.ClusterId == 0 {
			t.Errorf("the response to the removal of %x is %v", id, r)
		}
	}
	byCommand := func(_ *testing.T, m *cluster.Member, _ uint64, _ int) {
		m.User().Exits(0, "removed from", "member remove", m.Name)
	}
	byV2 := func(_ *testing.T, m *cluster.Member, id uint64, _ int) {
		m.User().Want(fmt.Sprintf("DELETE /v2/members/%x", id), "", http.StatusNoContent, "")
	}
	for _, tt := range []struct {
		name    string
		members int
		choose  func(*cluster.Cluster) *cluster.Member
		remove  func(t *testing.T, m *cluster.Member, id uint64, remaining int)
	}{
		{"follower", 3, follower, byGRPC},
		{"follower of two", 2, follower, byGRPC},
		{"leader", 3, (*cluster.Cluster).Leader, byGRPC},
		{"command", 2, follower, byCommand},
		{"v2", 2, follower, byV2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cluster.Virtual(t, cluster.Options{Members: tt.members, Flags: []string{"--enable-v2"}}, func(t *testing.T, c *cluster.Cluster) {
				m := tt.choose(c)
				status, err := m.User().Etcd().Status(within(t), m.URL)
				must(t, err)
				m.Host.SetDistance(50 * time.Millisecond)
				time.Sleep(10 * time.Second) // a removal requires stable connections

				m.ExpectRemoval()
				began := time.Now()
				tt.remove(t, m, status.Header.MemberId, len(c.Members)-1)
				if took := time.Since(began); took > 2*time.Second {
					t.Errorf("the removal took %v", took)
				}
				wait.For(t, "the removed member to stop", func() bool { return !m.Running() })
			})
		})
	}
}

type anyClient interface {
	clientv3.KV
	clientv3.Lease
	clientv3.Watcher
}

// Clients list all members, and prefer the one that is removed. It is distant, so calls are pending there when it stops.
func TestRemove_FailsNoRepeatableCall(t *testing.T) {
	for _, role := range []string{"follower", "leader"} {
		t.Run(role, func(t *testing.T) {
			cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
				ctx, m := within(t), c.Leader()
				if role == "follower" {
					m = c.Others(m)[0]
				}
				others := c.Others(m)
				u := c.User().At(m.URL, others[0].URL, others[1].URL)
				lease, err := c.Store().Grant(ctx, 600)
				must(t, err)
				m.Host.SetDistance(50 * time.Millisecond)
				time.Sleep(10 * time.Second) // a removal requires stable connections

				var stops []func()
				repeat := func(name string, call func() error) {
					stops = append(stops, cluster.Repeatedly(10*time.Millisecond, func() {
						if err := call(); err != nil {
							t.Errorf("%s: %v", name, err)
						}
					}))
				}
				var watches []clientv3.WatchChan
				for range 3 { // etcd's client takes the members in turn
					for name, each := range map[string]anyClient{"etcd's client": u.Etcd(), "package client": u.Client()} {
						repeat(name+": renewal", func() error { return errorOf(each.KeepAliveOnce(ctx, lease.ID)) })
						repeat(name+": reading transaction", func() error { return errorOf(each.Txn(ctx).Then(clientv3.OpGet("k")).Commit()) })
						repeat(name+": get", func() error { return errorOf(each.Get(clientv3.WithRequireLeader(ctx), "k")) })
						watches = append(watches, each.Watch(clientv3.WithRequireLeader(ctx), "k"))
					}
				}
				// A client may open its stream again at the same member, for as long as that accepts it.
				var reopening sync.WaitGroup
				conn := m.User().Conn()
				reopening.Go(func() {
					for range 20 {
						stream, err := pb.NewWatchClient(conn).Watch(clientv3.WithRequireLeader(ctx), grpc.WaitForReady(false))
						if err == nil {
							_, err = stream.Recv()
						}
						if status.Convert(err).Message() == fault.NoLeader.Text {
							t.Errorf("a watch has ended with %v", err)
						}
					}
				})
				time.Sleep(time.Second)

				m.ExpectRemoval()
				others[0].User().Run("member remove", m.Name)
				wait.For(t, "the removed member to stop", func() bool { return !m.Running() })
				time.Sleep(time.Second)
				for _, stop := range stops {
					stop()
				}
				reopening.Wait()
				must(t, errorOf(others[0].User().Etcd().Put(ctx, "k", "")))
				for _, w := range watches {
					if r := <-w; len(r.Events) != 1 {
						t.Errorf("a watch has received %v, %v", r.Events, r.Err())
					}
				}
			})
		})
	}
}
