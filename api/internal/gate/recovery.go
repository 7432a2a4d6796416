package gate

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/fault"
)

// diagnostic contains the methods that describe a member rather than its data. A member
// that has never had data and finds no leader serves them, as does a stale read replica,
// so that an operator can find out what it is waiting for.
var diagnostic = map[string]bool{
	pb.Maintenance_Status_FullMethodName: true,
	pb.Cluster_MemberList_FullMethodName: true,
	"GET /api/v1/cluster":                true,
	"GET /api/v1/member":                 true,
	"GET /api/v1/session":                true,
}

// Diagnostic reports whether a method, or the pattern of a route, describes a member rather than its data.
func Diagnostic(method string) bool { return diagnostic[method] }

// Recovering reports whether the member has yet to recover after its start, or is a stale
// read replica. Until then, admitting a request blocks or fails.
func (g *Gate) Recovering() bool {
	s := g.backend.Status()
	return s.Recovery != nil || s.Stale
}

// EndOpenCalls ends all streams and all calls that wait for other clients.
func (g *Gate) EndOpenCalls(cause *fault.Fault) {
	g.open.Lock()
	defer g.open.Unlock()
	for call := range g.open.calls {
		call.cancel(cause)
	}
}

// AwaitRecovery returns once the member has recovered (I12), or with an error after the
// request timeout. Nothing may read the state before that, not even to check permissions.
// method is the name of the request's Method, or "" if it has none.
//
// A stale read replica fails at once, since it may take long to catch up.
func (g *Gate) AwaitRecovery(ctx context.Context, method string) error {
	s := g.backend.Status()
	if s.Stale && !diagnostic[method] {
		return fault.ReplicaStale
	}
	if s.Recovery == nil {
		return nil
	}
	limited, cancel := g.Limited(ctx)
	defer cancel()
	for ; s.Recovery != nil && !(s.Isolated && diagnostic[method]); s = g.backend.Status() {
		if s.Leader == 0 && requiresLeader(ctx) {
			return fault.NoLeader
		}
		select {
		case <-s.Recovery:
		case <-limited.Done():
			if err := ctx.Err(); err != nil {
				return err
			}
			return fault.Recovering
		}
	}
	return nil
}
