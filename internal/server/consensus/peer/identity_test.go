package peer

import (
	"net"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func awaitRejection(t *testing.T, n, by *node, want Reason) {
	t.Helper()
	wait.For(t, want.String(), func() bool {
		r := n.p.Rejections()[by.id()]
		return r != nil && r.Reason == want
	})
}

func withHistory(id byte) func(*Options) {
	return func(o *Options) { o.Lineage = func() lineage.Lineage { return lineage.Lineage{ID: lineage.ID{id}} } }
}

func TestHistory_ThatDiffersLaterEndsTheConnections(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		var known atomic.Bool
		a := w.start(1, withHistory(1))
		b := w.start(2, func(o *Options) {
			o.Lineage = func() (l lineage.Lineage) {
				if known.Load() {
					l.ID[0] = 2
				}
				return l
			}
		})
		meet(a, b)
		connected(t, a, b)
		known.Store(true)
		b.p.CheckIdentities()
		awaitRejection(t, a, b, WrongHistory)
		awaitRejection(t, b, a, WrongHistory)
	})
}

func TestOutdatedRun_IsRejectedButRejectsNoOther(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a := w.start(1, func(o *Options) { o.RecordedRun = func(uint64) Run { return Run{3, 7} } })
		for _, run := range []Run{{3, 7}, {4, 8}, {4, 0}} {
			if r := a.p.checkIdentity(&hello{from: 2, incarnation: run.Incarnation, token: run.Token}); r != nil {
				t.Errorf("%v: %v", run, r)
			}
		}
		b := w.start(2, func(o *Options) { o.Incarnation, o.Token = 3, 8 })
		meet(a, b)
		awaitRejection(t, b, a, Outdated)
		wait.For(t, "the other side knows why", func() bool {
			r, _ := refused(a.p.Status()[0].Err)
			return r == OutdatedMember
		})
		if all := a.p.Rejections(); len(all) > 0 {
			t.Errorf("the healthy member is rejected: %v", all)
		}
	})
}

func TestClone_DoesNotDisplaceTheOriginal(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a, b := w.start(1), w.start(2, func(o *Options) { o.Incarnation, o.Token = 3, 7 })
		meet(a, b)
		connected(t, a, b)
		clone := w.start(2, func(o *Options) { o.Incarnation, o.Token = 4, 8 })
		a.p.mu.Lock()
		members := a.p.mu.membership
		a.p.mu.Unlock()
		clone.p.SetMembership(members)
		awaitRejection(t, clone, a, Duplicate)
		connected(t, a, b)
		b.p.Send([]*pb.Message{message(pb.MsgHeartbeat, b, a, 42, nil)})
		if m := a.next(); m.GetIndex() != 42 || len(b.p.Rejections()) > 0 {
			t.Errorf("received %v; the original is rejected by %v", m, b.p.Rejections())
		}
	})
}

func TestForeigner_IsReportedOnlyIfAuthenticated(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		for _, authenticated := range []bool{false, true} {
			var called atomic.Bool
			alone := w.start(1, withHistory(1), func(o *Options) {
				o.Authenticated = func(net.Conn) bool { return authenticated }
				o.ForeignerCalled = func(Foreigner) { called.Store(true) }
			})
			r := alone.p.checkCaller(nil, &hello{from: 2, lineage: lineage.Lineage{ID: lineage.ID{2}}})
			if r == nil || r.Reason != WrongHistory || called.Load() != authenticated {
				t.Errorf("authenticated %v: %v, reported: %v", authenticated, r, called.Load())
			}
		}
	})
}
