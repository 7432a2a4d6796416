//go:build process

package crash

import (
	"context"
	"net"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/testenv"
)

// A new member claims that an existing one was removed. The existing member
// must not stop because of a single report.
func TestRemoval_NeedsConfirmation(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 1, steadyFlags)
	victim := c.members[0]
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	status := c.status(victim)
	added, err := victim.client.MemberAddAsLearner(t.Context(), []string{"http://" + l.Addr().String()})
	if err != nil {
		t.Fatal(err)
	}
	impostor, err := peer.New(peer.Options{
		Cluster: status.Header.ClusterId, ID: added.Member.ID, Incarnation: 1, Deliver: func(*pb.Message) {},
	})
	if err != nil {
		t.Fatal(err)
	}
	impostor.SetMembership(peer.Membership{Index: 1, Removed: []uint64{status.Header.MemberId}})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- impostor.Run(ctx, l) }()
	c.awaitLog(victim, "some members report that this one was removed from the cluster")
	c.put(10, 10)
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	victim.Kill()
	c.start(victim, "new")
	victim.ready(t, victim.client)
}
