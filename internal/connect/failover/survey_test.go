package failover

import (
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

var (
	original  = lineage.Lineage{ID: lineage.ID{1}}
	unrelated = lineage.Lineage{ID: lineage.ID{2}}
	restored  = lineage.Lineage{ID: lineage.ID{3}, Origin: lineage.Restored, Ancestors: []lineage.Ancestor{{ID: original.ID, Revision: 1}}}
)

// join moves members to a cluster, and resets their counts of calls.
func join(l lineage.Lineage, members ...*member) {
	for _, m := range members {
		m.lineage.Store(&l)
		m.lineageID.Store(binary.BigEndian.Uint64(l.ID[:]))
		m.calls.Store(0)
	}
}

// joinAsProxies moves endpoints to a cluster. Like proxies, they then report only a position, and reject no request.
func joinAsProxies(l lineage.Lineage, members ...*member) {
	join(l, members...)
	for _, m := range members {
		m.lineage.Store(nil)
	}
}

func TestOneEndpoint_AvoidsAForeignMemberAndFollowsACutover(t *testing.T) {
	for _, front := range []front{tcpBalancer, http2Balancer} {
		simulateRoute(t, 3, front, func(t *testing.T, c *cluster) {
			join(original, c.members...)
			time.Sleep(2 * commandTime)
			c.failures(get) // no probe is due
			time.Sleep(time.Second)

			join(unrelated, c.members[0])
			if n := c.failures(put) + c.failures(get); n > 0 || c.members[0].calls.Load() > 0 {
				t.Errorf("front %d: %d calls failed, and the foreign member executed %d", front, n, c.members[0].calls.Load())
			}
			time.Sleep(time.Second)

			join(unrelated, c.members...)
			if err := c.request(pb.KV_RangeStream_FullMethodName).RecvMsg(new(emptypb.Empty)); err != nil || c.failures(put) > 0 {
				t.Errorf("front %d: calls failed after a cutover: %v", front, err)
			}
		})
	}
}

func TestOneEndpoint_FollowsAPromotionWithoutASearch(t *testing.T) {
	simulateRoute(t, 3, tcpBalancer, func(t *testing.T, c *cluster) {
		join(original, c.members...)
		c.failures(put)
		join(unrelated.PromotedFrom(original.ID), c.members...)
		if n := c.failures(put); n > 0 || c.dials.Load() > 1 {
			t.Errorf("%d calls failed, with %d connections", n, c.dials.Load())
		}
	})
}

func TestOneEndpoint_FollowsARestore(t *testing.T) {
	simulateRoute(t, 3, tcpBalancer, func(t *testing.T, c *cluster) {
		join(original, c.members...)
		c.failures(put)
		join(restored, c.members...)
		if n := c.failures(put); n > 0 || c.dials.Load() > 1+searchConnections {
			t.Errorf("%d calls failed, with %d connections", n, c.dials.Load())
		}
	})
}

func TestRestoredCopy_IsUsedOnlyOnceTheClusterHasNoQuorum(t *testing.T) {
	test := func(t *testing.T, c *cluster) {
		copied := c.members[0]
		join(original, c.members...)
		c.failures(put)
		time.Sleep(time.Second)
		join(restored, copied)
		c.members[1].distance.Store(int64(overdueBase + probeDelay))
		c.members[2].distance.Store(int64(overdueBase + probeDelay))
		c.failures(put)
		if copied.calls.Load() > 0 {
			t.Errorf("beside a slow cluster, the copy has executed %d calls", copied.calls.Load())
		}
		c.members[1].cutOff.Store(true)
		c.members[2].cutOff.Store(true)
		c.failures(put)
		if copied.calls.Load() == 0 {
			t.Error("the client stays with a cluster that has lost its quorum")
		}
	}
	t.Run("several endpoints", func(t *testing.T) { simulate(t, 3, test) })
	t.Run("one endpoint", func(t *testing.T) { simulateRoute(t, 3, tcpBalancer, test) })
}

func TestOneEndpoint_FollowsACutoverFromAFrozenMember(t *testing.T) {
	simulateRoute(t, 3, tcpBalancer, func(t *testing.T, c *cluster) {
		join(original, c.members...)
		c.failures(put)
		c.members[0].frozen.Store(true)
		join(unrelated, c.members[1:]...)
		c.retired.Store(1)
		if n := c.failures(get); n > 1 {
			t.Errorf("%d calls failed", n)
		}
	})
}

func TestProxy_IsAvoidedOnlyWhileItIsForeign(t *testing.T) {
	simulate(t, 3, func(t *testing.T, c *cluster) {
		proxy := c.members[0]
		// A probe finds out, since the fake proxy does not reject the position of a write.
		executes := func() bool {
			time.Sleep(5 * time.Second)
			c.pool.Position(t.Context())
			synctest.Wait()
			proxy.calls.Store(0)
			c.failures(put)
			c.failures(get)
			return proxy.calls.Load() > 0
		}
		join(original, c.members...)
		joinAsProxies(original, proxy)
		if !executes() {
			t.Error("a proxy of the cluster is not used")
		}
		joinAsProxies(unrelated, proxy)
		if executes() {
			t.Error("a foreign proxy is used")
		}
		c.members[1].frozen.Store(true)
		c.members[2].frozen.Store(true)
		if executes() {
			t.Error("a foreign proxy is used while the cluster is silent")
		}
		c.members[1].frozen.Store(false)
		c.members[2].frozen.Store(false)
		joinAsProxies(unrelated, c.members...)
		if !executes() || c.failures(put) > 0 {
			t.Error("the client does not follow a cutover")
		}
	})
}
