package gate

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Admission decides whether this member may serve a request in its present condition: while it recovers, is stale, is a
// learner, is corrupt, or knows no leader.
type Admission struct {
	// Immutable.
	backend    Backend
	limiter    *Limiter
	leaderless *leaderless
	follow     string // see Options.Follow
}

// Enter returns an error unless this member may serve a request for keys. Learners serve serializable reads.
func (a *Admission) Enter(ctx context.Context, serializable bool) error {
	return a.enter(ctx, serializable, false)
}

// enterUnary returns an error unless this member may serve the request of a unary call.
func (a *Admission) enterUnary(ctx context.Context, request any) error {
	// A learner may be behind the cluster without knowing it. A member with an alarm
	// for corruption still reports its state, and the alarm can be disarmed there.
	learner, corrupt := false, false
	switch r := request.(type) {
	case *pb.RangeRequest:
		learner = r.Serializable
	case *pb.StatusRequest:
		learner, corrupt = true, true
	case *pb.AlarmRequest, *pb.HashRequest, *pb.HashKVRequest, *pb.MoveLeaderRequest:
		corrupt = true
	}
	return a.enter(ctx, learner, corrupt)
}

// enterStream returns an error unless this member may serve a call of a streaming method.
func (a *Admission) enterStream(ctx context.Context, method string) error {
	return a.enter(ctx, method == pb.Maintenance_Snapshot_FullMethodName, false)
}

// enter returns an error unless this member may serve a request. learner and corrupt say whether
// the request is also allowed on a learner, and on a member with corrupt data.
func (a *Admission) enter(ctx context.Context, learner, corrupt bool) error {
	if expected, ok := rpc.Header(ctx, extension.ClusterHeader); ok {
		if err := extension.CheckCluster(expected, a.backend.View().Lineage.ID); err != nil {
			return err
		}
	}
	s := a.backend.Status()
	switch {
	case !corrupt && a.backend.View().Corrupt(s.Member):
		return fault.Corrupt
	case s.Learner && !s.Replica && !learner:
		return fault.LearnerUnsupported
	case s.Leader == 0 && requiresLeader(ctx):
		return noLeader(s)
	}
	return nil
}

// noLeader returns the error for a call that requires a leader, at a member that knows none. Clients take fault.NoLeader as a
// statement about the cluster, and abandon their watches and leases. A removed member can only speak for itself.
func noLeader(s memberinfo.Status) *fault.Fault {
	if s.Removed {
		return fault.Stopped
	}
	return fault.NoLeader
}

// requiresLeader reports whether the client wants no response from a member that
// knows no leader.
func requiresLeader(ctx context.Context) bool {
	value, _ := rpc.Header(ctx, "hasleader")
	return value == "true"
}

// diagnostic contains the methods that describe a member rather than its data. An isolated
// member (see memberinfo.Status) serves them, as does a stale read replica,
// so that an operator can find out what it is waiting for.
var diagnostic = map[string]bool{
	pb.Maintenance_Status_FullMethodName: true,
	pb.Cluster_MemberList_FullMethodName: true,
}

// Recovering reports whether the member has yet to recover after its start, or is a stale
// read replica. Until then, admitting a request blocks or fails.
func (a *Admission) Recovering() bool {
	s := a.backend.Status()
	return s.Recovery != nil || s.Stale
}

// AwaitRecovery returns once the member has recovered (I12), or with an error after the
// request timeout. Nothing may read the state before that, not even to check permissions.
// isDiagnostic says whether the request describes the member rather than its data.
//
// A stale read replica fails at once, since it may take long to catch up.
func (a *Admission) AwaitRecovery(ctx context.Context, isDiagnostic bool) error {
	s := a.backend.Status()
	if s.Stale && !isDiagnostic {
		return fault.ReplicaStale
	}
	if s.Recovery == nil {
		return nil
	}
	limited, cancel := a.limiter.Limited(ctx)
	defer cancel()

	grace := time.After(a.leaderGrace(ctx))
	for ; s.Recovery != nil && !(s.Isolated && isDiagnostic); s = a.backend.Status() {
		graceIsOver := grace == nil || s.Isolated
		if graceIsOver && s.Leader == 0 && requiresLeader(ctx) {
			return noLeader(s)
		}
		select {
		case <-s.Recovery:
		case <-grace:
			grace = nil
		case <-limited.Done():
			if err := ctx.Err(); err != nil {
				return err
			}
			return fault.Recovering
		}
	}
	return nil
}

// leaderGrace returns how long the rejection of a call that requires a leader may be delayed, which is a quarter of its time.
// A member that has just started or lost its leader usually finds one within a moment, and clients do not retry a watch or
// renewal that fails for lack of one. At etcd, followers believe in a dead leader for about as long.
func (a *Admission) leaderGrace(ctx context.Context) time.Duration {
	return min(timeLeft(ctx), a.limiter.timeout) / 4
}

// awaitElection holds a call that requires a leader while this member has only just lost it. A member that has been without
// one for longer than the grace holds no call.
func (a *Admission) awaitElection(ctx context.Context) {
	s := a.backend.Status()
	if s.Leader != 0 || s.Removed || !requiresLeader(ctx) {
		return
	}
	select {
	case <-s.LeaderFound:
	case <-time.After(time.Until(s.LeaderLost.Add(a.leaderGrace(ctx)))):
	case <-ctx.Done():
	}
}

// alarmsOf returns the alarms that concern this member. The corruption of another
// member does not, since that one serves no requests. An alarm that names no known
// member concerns all.
func alarmsOf(b Backend) []*pb.AlarmMember {
	view, self := b.View(), b.Status().Member
	return slices.DeleteFunc(view.Alarms(pb.AlarmType_NONE), func(a *pb.AlarmMember) bool {
		id := state.MemberID(a.MemberID)
		_, member := view.Member(id)
		return a.Alarm == pb.AlarmType_CORRUPT && member && id != self
	})
}
