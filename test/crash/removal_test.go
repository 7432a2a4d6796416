//go:build process

package crash

import (
	"context"
	"net"
	"os"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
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
	c.kill(victim)
	c.start(victim, "new")
	victim.ready(t, victim.client)
}

// While a member is away, it is removed, and all others that it knows are replaced at their addresses. It joins again.
func TestRemoval_AfterTheOthersWereReplaced(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := &cluster{t: t}
	first, second, away, fourth := c.newMember(), c.newMember(), c.newMember(), c.newMember()
	auto := []string{"--join=" + strings.Join([]string{first.peer, second.peer, away.peer}, ","), "--initial-cluster-state=auto", "--strict-reconfig-check=false"}
	run := func(all ...*clusterMember) {
		t.Helper()
		for _, m := range all {
			c.join(m, auto...)
		}
		for _, m := range all {
			c.awaitLog(m, "ready to serve client requests")
		}
	}
	run(first, second, away)
	former := c.status(away).Header.MemberId
	away.ready(t, away.client) // it has applied all promotions, and flushes them when it stops
	c.stop(away)
	if err := insist(t, func() error { _, err := first.client.MemberRemove(t.Context(), former); return err }); err != nil && !refusedWith(err, fault.MemberNotFound) {
		t.Fatal(err)
	}
	run(fourth) // so that a majority is left without each of the others
	for _, m := range []*clusterMember{first, second} {
		c.kill(m)
		if err := os.RemoveAll(m.dir); err != nil {
			t.Fatal(err)
		}
		run(m)
	}

	c.join(away, auto...)
	if code := away.code(t); code != 1 || !strings.Contains(away.output.String(), "when it is started again, it joins as a new one") {
		t.Fatalf("the removed member ended with %d:\n%s", code, away.output)
	}
	run(away)
	if id := c.status(away).Header.MemberId; id == former {
		t.Error("it has its former ID")
	}
}
