package upstream

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// A check is a linearizable read. Unlike the pool's probes, it needs a quorum and a working disk, and identifies the member.
//
// It also compares cluster IDs (UP2). The pool's survey cannot replace that, because etcd reports no lineage.

// probe checks all members, and reports whether any has become healthy, unhealthy or foreign.
func (u *Upstream) probe(ctx context.Context) bool {
	changed, replaced := u.checkAll(ctx)
	if replaced && u.Health() != nil {
		u.options.Logger.Warn("the endpoints belong to another cluster now", "former", fmt.Sprintf("%x", u.cluster.Swap(0)))
		u.checkAll(ctx) // adopts that cluster; until then, no endpoint takes calls
		changed = true
	}
	if ctx.Err() == nil {
		u.logHealth()
	}
	return changed
}

// checkAll makes one round of checks. It reports whether a verdict has changed, and whether a configured endpoint has served its
// read with another cluster ID.
func (u *Upstream) checkAll(ctx context.Context) (hasChanged, isReplaced bool) {
	_ = u.pool.AdmitWrite(ctx) // so that the checks name the lineage. Only writes fail if the endpoints disagree
	var changed, replaced atomic.Bool
	var checks sync.WaitGroup
	timeout := u.reads.nextTimeout()
	for _, m := range u.Members() {
		checks.Go(func() {
			v, ok := u.check(ctx, m, timeout)
			if ok && u.pool.Record(m.Endpoint, v) {
				changed.Store(true)
			}
			if v.Foreign && v.MemberID != 0 && m.Configured {
				replaced.Store(true)
			}
		})
	}
	checks.Wait()
	u.reads.endRound()
	return changed.Load(), replaced.Load()
}

// check returns the verdict on a member, or false if the last one stands.
func (u *Upstream) check(ctx context.Context, m failover.Member, timeout time.Duration) (_ failover.Verdict, ok bool) {
	timed, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ready := make(chan bool, 1)
	// A read is slow after the time that makes a probe overdue. The rest remains for asking whether the member is only busy.
	slow := time.AfterFunc(timeout/3, func() {
		u.pool.Suspect(m.Endpoint)
		ready <- m.Healthy && u.http.ready(timed, m.Endpoint)
	})
	observe := u.BeginRead()
	r, err := u.reads.send(timed, u.conn, m.Endpoint)
	cancel()
	s := status.Convert(err)
	applying := !slow.Stop() && <-ready && s.Code() == codes.DeadlineExceeded
	isOtherHealthy := func(o failover.Member) bool { return o.Healthy && o.Endpoint != m.Endpoint }

	switch {
	case ctx.Err() != nil:
		return failover.Verdict{}, false
	case applying && !slices.ContainsFunc(u.Members(), isOtherHealthy):
		// A long apply delays reads on all members, but not keep-alives, so the last healthy member stays in use.
		return failover.Verdict{}, false
	case err == nil:
		observe(r.GetHeader().GetClusterId(), r.GetHeader().GetRevision())
		return u.identify(m, r.GetHeader()), true
	case needsLogin(err):
		return u.identify(m, nil), true // it requires authentication, and can serve those who have it
	case s.Message() == extension.ForeignCluster.Text:
		return failover.Verdict{Problem: "belongs to another cluster than the other endpoints", Foreign: true}, true
	}
	u.pool.Suspect(m.Endpoint)
	if dialErr, _ := u.dialErrors.Load(m.Address); dialErr != nil && s.Code() == codes.DeadlineExceeded {
		return failover.Verdict{Problem: fmt.Sprint(dialErr)}, true
	}
	return failover.Verdict{Problem: cmp.Or(s.Message(), s.Code().String())}, true
}

// identify returns the verdict on a member that has responded. The first configured one that does so defines the cluster.
func (u *Upstream) identify(m failover.Member, header *pb.ResponseHeader) failover.Verdict {
	v, cluster := failover.Verdict{MemberID: header.GetMemberId()}, header.GetClusterId()
	if m.Configured {
		u.cluster.CompareAndSwap(0, cluster)
	}
	switch {
	case cluster == 0 && !m.Configured:
		v.Problem = "does not report its cluster ID"
	case cluster != 0 && cluster != u.cluster.Load():
		v.Problem, v.Foreign = fmt.Sprintf("belongs to another cluster, %x", cluster), true
	}
	return v
}
