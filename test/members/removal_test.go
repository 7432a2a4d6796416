package members

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/test/internal/cluster"
	"github.com/kvorum/kvorum/test/wait"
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
