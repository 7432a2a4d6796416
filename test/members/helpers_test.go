package members

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

var (
	must   = cluster.Must
	within = cluster.Within

	// lenient lets the members change without waiting for stable connections.
	lenient = []string{"--strict-reconfig-check=false"}

	// shortLog makes the leader send snapshots to followers that are slightly behind.
	shortLog = []string{"--snapshot-count=10", "--snapshot-catchup-entries=10"}
)

func errorOf[T any](_ T, err error) error { return err }

func isFault(err error, f *fault.Fault) bool {
	return err != nil && status.Convert(err).Message() == f.Text
}

func wantFault(t *testing.T, what string, err error, f *fault.Fault) {
	t.Helper()
	if !isFault(err, f) {
		t.Errorf("%s: %v, want %v", what, err, f)
	}
}

func peerAddr(m *cluster.Member) string { return strings.TrimPrefix(m.PeerURL, "http://") }

// putKeys writes key0, key1 and so on through a member.
func putKeys(t *testing.T, m *cluster.Member, n int) {
	t.Helper()
	store, ctx := m.User().Etcd(), within(t)
	for i := range n {
		must(t, errorOf(store.Put(ctx, fmt.Sprint("key", i), "value")))
	}
}

// awaitWrite waits until a member accepts a write.
func awaitWrite(t *testing.T, m *cluster.Member) {
	t.Helper()
	wait.For(t, "a write at "+m.Name, func() bool { return m.User().Send("PUT kv?key=probe", "").Status/100 == 2 })
}

// wantVoters requires that a member lists n members, all of them voters that have started, and returns them.
func wantVoters(t *testing.T, m *cluster.Member, n int) []*pb.Member {
	t.Helper()
	r, err := m.User().Etcd().MemberList(within(t))
	must(t, err)
	if len(r.Members) != n || slices.ContainsFunc(r.Members, func(m *pb.Member) bool { return m.IsLearner || m.Name == "" }) {
		t.Fatalf("%s lists %v, want %d voters", m.Name, r.Members, n)
	}
	return r.Members
}

// existing returns the flags with which etcd's manual starts a member that was added to a cluster.
func existing(all ...*cluster.Member) []string {
	var seeds []string
	for _, m := range all {
		seeds = append(seeds, m.Name+"="+m.PeerURL)
	}
	return []string{"--initial-cluster-state=existing", "--initial-cluster=" + strings.Join(seeds, ",")}
}

// addLearner adds a learner as etcd's manual does, so that it does not ask for a promotion. It has not started.
func addLearner(t *testing.T, c *cluster.Cluster, name string) (learner *cluster.Member, id uint64) {
	t.Helper()
	learner = c.Add(name, c.Options.Flags...)
	learner.Flags = append(learner.Flags, existing(c.Members...)...)
	added, err := c.Store().MemberAddAsLearner(within(t), []string{learner.PeerURL})
	must(t, err)
	return learner, added.Member.ID
}

// remove asks a member to remove a running one, and waits until that has stopped.
func remove(t *testing.T, asked, m *cluster.Member) {
	t.Helper()
	m.ExpectRemoval()
	must(t, errorOf(asked.User().Etcd().MemberRemove(within(t), m.ID())))
	m.AwaitRemoval()
}
