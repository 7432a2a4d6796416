package scenarios

import (
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/test/wait"
)

// The new member has over 90 % of the log, but lags by more than an election timeout.
func TestJoin_IsNotPromotedWhileFarBehind(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		write := func(count int, pause time.Duration) {
			for range count {
				_, err := c.all.Put(within(t), "key", "")
				must(t, err)
				time.Sleep(pause)
			}
		}
		isVoter := func() bool {
			r, err := c.all.MemberList(within(t))
			must(t, err)
			return slices.ContainsFunc(r.Members, func(m *pb.Member) bool { return m.Name == "late" && !m.IsLearner })
		}
		write(200, 0)
		late := c.add("late", "--join="+strings.Join(c.all.Endpoints(), ","))
		late.host.SetDistance(700 * time.Millisecond)
		late.start()
		write(400, 100*time.Millisecond)
		if isVoter() {
			t.Fatal("the member was promoted while it was behind")
		}
		late.host.SetDistance(0)
		wait.For(t, "the promotion", isVoter)
	})
}
