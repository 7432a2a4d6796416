//go:build process

package crash

import (
	"context"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
)

// remove removes a member through another one.
func (c *cluster) remove(m *clusterMember, asked *clientv3.Client, timeout time.Duration) error {
	c.t.Helper()
	id := c.status(m).Header.MemberId
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	_, err := asked.MemberRemove(ctx, id)
	return err
}

// left waits until a removed member has ended and the other one serves alone.
func (c *cluster) left(gone, stays *clusterMember) {
	c.t.Helper()
	if code := gone.code(c.t); code != 0 || !strings.Contains(gone.output.String(), "stopped: this member was removed from the cluster") {
		c.t.Errorf("the removed member ended with %d:\n%s", code, gone.output)
	}
	c.await("the other one to serve alone", func() bool {
		ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
		defer cancel()
		_, err := stays.client.Put(ctx, "a", "b")
		return err == nil
	})
	if list := stays.list(c.t); len(list) != 1 {
		c.t.Errorf("members %v", list)
	}
}

func TestTwoMembers_OneIsRemoved(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	for _, tt := range []struct {
		story                string
		leader, byTheRemoved bool
	}{
		{"a follower, by the leader", false, false},
		{"a follower, by itself", false, true},
		{"the leader, by itself", true, true},
		{"the leader, by the other", true, false},
	} {
		t.Run(tt.story, func(t *testing.T) {
			c := newCluster(t, 2, steadyFlags)
			gone, stays := c.leader(), c.members[0]
			if stays == gone {
				stays = c.members[1]
			}
			if !tt.leader {
				gone, stays = stays, gone
			}
			asked := stays.client
			if tt.byTheRemoved {
				asked = gone.client
			}
			if err := c.remove(gone, asked, timeout); err != nil {
				t.Fatal(err)
			}
			c.left(gone, stays)
		})
	}
}

// Both of two members are needed for a quorum, so a dead one is removed only
// when it is back. The cluster reports that, and keeps the request.
func TestTwoMembers_DeadOneIsRemovedWhenItReturns(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 2, steadyFlags)
	stays := c.leader()
	gone := c.members[0]
	if gone == stays {
		gone = c.members[1]
	}
	id := c.status(gone).Header.MemberId
	c.kill(gone)
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if _, err := stays.client.MemberRemove(ctx, id); err == nil {
		t.Fatal("one of two members removed the other without its vote")
	}
	c.start(gone, "new")
	// The request may have timed out before the member received it.
	c.await("the removal", func() bool {
		_, err := stays.client.MemberRemove(t.Context(), id)
		return err == nil || refusedWith(err, fault.MemberNotFound)
	})
	c.left(gone, stays)
}

func TestRemove_KeepsQuorum(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := &cluster{t: t}
	first, second := c.newMember(), c.newMember()
	c.join(first)
	first.ready(t, first.client)
	if err := c.remove(first, first.client, timeout); !refusedWith(err, fault.NotEnoughStarted) {
		t.Errorf("remove the only one: %v", err)
	}
	met := time.Now() // at the earliest
	c.join(second, "--join="+first.peer)
	c.awaitLog(second, "ready to serve client requests")
	c.await("them to have known each other for a while", func() bool {
		err := c.remove(second, first.client, timeout)
		if took := time.Since(met); err == nil && took < 5*time.Second {
			t.Errorf("one of two was removed %v after they met", took)
		}
		if err != nil && !refusedWith(err, fault.Unhealthy) {
			t.Fatal(err)
		}
		return err == nil
	})
	c.left(second, first)
}
