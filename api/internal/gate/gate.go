// Package gate is the way from requests to the member. It admits them by size, by
// disk quota, by cost and by what this member can answer at present.
//
//	gate.go       the backend, admission, and reads
//	propose.go    writes
//	work.go       writes and reads that are expensive
//	client.go     the user or address of a request
//	budget.go     memory of requests that grow with the stored data
//	urgent.go     reads that do not wait for a long apply
//	turns.go      fair turns between clients
//	calls.go      what happens around every call: metrics, the slow log, statuses
//	recovery.go   holds requests until a member that has started may serve
//	handback.go   returns calls that this member cannot serve to clients that retry elsewhere
//	leaderless.go ends streams when there is no leader
//	metrics.go    the metrics, and how long requests take
//	describe.go   requests as text for the slow log
//	audit.go      which requests the audit log contains, and their users
//	record.go     requests as lines of the audit log
//
// It never looks at keys.
package gate

import (
	"context"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/semaphore"

	"github.com/kvorum/kvorum/audit"
	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/backend"
	"github.com/kvorum/kvorum/latency"
	"github.com/kvorum/kvorum/metric"
	"github.com/kvorum/kvorum/rpc"
	"github.com/kvorum/kvorum/state"
)

// Backend is the member behind the gate.
type Backend interface {
	// Propose returns once command is committed and applied here. Its error wraps a
	// fault if the client may see the reason, also when ctx ends or the time limit of
	// requests has passed.
	Propose(ctx context.Context, command []byte) (state.Outcome, error)

	// ProposeAll does the same for the calls of a batch, whose messages are commands.
	// It does not block.
	ProposeAll(b *backend.Batch)

	// Configure does the same with a command that comes with a change of the voters.
	// If the command is refused, nothing changes.
	Configure(ctx context.Context, command []byte, change backend.Change) (state.Outcome, error)

	// Barrier returns once all that was committed before the call is applied here. Its
	// errors are like those of Propose.
	Barrier(ctx context.Context) error

	// BarrierAll does the same for the calls of a batch. It does not block.
	BarrierAll(b *backend.Batch)

	// View returns the present state. It does not block.
	View() *state.View

	// Status returns what the member knows of the cluster now. It does not block.
	Status() backend.Status

	// Size returns the bytes that the state takes on disk, and how many of them hold
	// data that can still be read.
	Size() (total, used int64)
}

// Batch is calls of one connection that are proposed or confirmed together.
type Batch = backend.Batch

// Call is a call in a Batch.
type Call = rpc.Call[state.Outcome]

// Options have no defaults: package api sets all of them.
type Options struct {
	Limits
	RequestBytesMax int
	LargeReadsMax   int   // that run at a time
	RequestMemory   int64 // for one request that grows with the stored data: see budget.go
	BudgetBytes     int64 // for all such requests that run at the same time
	Timeout         time.Duration
	LeaderTimeout   time.Duration
	Follow          string // URLs of the cluster that an empty one is going to follow, or ""

	Tokens           Tokens // of users
	JWT              bool   // the tokens are JWTs, of which stale ones are refused with AuthOldRevision
	CertificateUsers bool   // the common name of a verified client certificate is a user

	Audit   *audit.Log // nil: none
	Metrics *metric.Registry
	Latency *latency.Recorder // nil: none
}

// Limits can change while a gate is in use.
type Limits struct {
	QuotaBytes  int64 // below 0: none
	TxnOpsMax   int
	LearnersMax int
	SlowRequest time.Duration // a longer unary call is logged; below 0: none
}

// Gate admits requests to a member.
type Gate struct {
	// Immutable after New.
	options  Options
	metrics  metrics
	backend  Backend
	requests [256]timer // by state.Kind
	ranges   timer

	leaderless *leaderless
	clients    *clientTable
	limits     atomic.Pointer[Limits]
	open       openCalls
	contact    contact

	writes, reads rpc.Batcher[state.Outcome]

	reserved atomic.Int64 // bytes that writes in progress add to the disk at most
	work     *semaphore.Weighted
	memory   *semaphore.Weighted
	large    chan struct{} // holds a value for each large read in progress
	text     chan struct{} // holds a value for each large response that is being converted to text
}

// New returns the gate of a backend.
func New(o Options, b Backend) *Gate {
	g := &Gate{
		options: o, metrics: newMetrics(o.Metrics), backend: b,
		leaderless: newLeaderless(b.Status, o.LeaderTimeout),
		clients:    newClientTable(windowSizes(runtime.GOMAXPROCS(0), o.LargeReadsMax), time.Now()),
		work:       semaphore.NewWeighted(workMax),
		memory:     semaphore.NewWeighted(o.BudgetBytes),
		large:      make(chan struct{}, o.LargeReadsMax),
		text:       make(chan struct{}, 1),
	}
	g.SetLimits(o.Limits)
	g.writes.Start, g.reads.Start = b.ProposeAll, b.BarrierAll
	if o.Latency != nil {
		g.writes.Answered = o.Latency.Answered
	}
	for kind := range g.requests {
		g.requests[kind] = newTimer(g.metrics.requestSeconds, requestName(state.Kind(kind)))
	}
	g.ranges = newTimer(g.metrics.rangeSeconds)
	for _, limit := range []string{"path-levels", "quota-under-way", "request-memory", "transaction-cost"} {
		g.metrics.limited.With(limit) // shown before anything is refused
	}
	return g
}

// Limits returns the limits in force.
func (g *Gate) Limits() Limits { return *g.limits.Load() }

// SetLimits changes the limits for later requests.
func (g *Gate) SetLimits(l Limits) { g.limits.Store(&l) }

// Enter reports whether this member may answer a request for keys. Learners answer
// serializable reads.
func (g *Gate) Enter(ctx context.Context, serializable bool) error {
	return g.enter(ctx, serializable, false)
}

// enterUnary reports whether this member may answer the request of a unary call.
func (g *Gate) enterUnary(ctx context.Context, request any) error {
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
	return g.enter(ctx, learner, corrupt)
}

// enterStream reports whether this member may serve a call of a streaming method.
func (g *Gate) enterStream(ctx context.Context, method string) error {
	return g.enter(ctx, method == pb.Maintenance_Snapshot_FullMethodName, false)
}

// enter admits a request that learners, or members whose data is corrupt, may answer.
func (g *Gate) enter(ctx context.Context, learner, corrupt bool) error {
	s := g.backend.Status()
	switch {
	case !corrupt && g.backend.View().Corrupt(s.Member):
		return fault.Corrupt
	case s.Learner && !s.Replica && !learner:
		return fault.LearnerUnsupported
	case s.Leader == 0 && requiresLeader(ctx):
		return fault.NoLeader
	}
	return nil
}

// requiresLeader reports whether the client wants no response from a member that
// knows no leader.
func requiresLeader(ctx context.Context) bool {
	value, _ := rpc.Header(ctx, "hasleader")
	return value == "true"
}

// Limited returns ctx with the time limit of requests, for those that wait for
// something else than the Backend, which has the limit built in.
func (g *Gate) Limited(ctx context.Context) (context.Context, context.CancelFunc) {
	if end, ok := ctx.Deadline(); ok && time.Until(end) < g.options.Timeout {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, g.options.Timeout)
}

// View returns the state to read from: the present one, or, if linear, one that
// includes all that was committed before the call.
func (g *Gate) View(ctx context.Context, linear bool) (*state.View, error) {
	if !linear {
		return g.backend.View(), nil
	}
	return g.viewAfter(ctx, g.backend.Barrier(ctx))
}

func (g *Gate) viewAfter(ctx context.Context, err error) (*state.View, error) {
	switch {
	case err == nil:
		return g.backend.View(), nil
	case ctx.Err() != nil:
		return nil, ctx.Err() // a canceled read has no effects, so the fault's text has nothing to add
	}
	return nil, err
}

// EnqueueRead does what View does if linear, without blocking: call waits in a
// batch. Its Responder then gets the view from ViewFor.
func (g *Gate) EnqueueRead(call Call, request []byte) {
	b := g.reads.Open(call.Context)
	call.Request = append(b.Space(len(request)), request...)
	b.Add(call, call.Request)
}

// ViewFor returns the view for a call of EnqueueRead.
func (g *Gate) ViewFor(call *Call) (*state.View, error) { return g.viewAfter(call.Context, call.Err) }

// Range reads r from view if the client may read all of its keys. Only a few large
// ranges are read at the same time.
func (g *Gate) Range(ctx context.Context, view *state.View, r *pb.RangeRequest) (state.Answer, error) {
	large := LargeRead{Gate: g, Context: ctx}
	defer large.End()
	response, _, err := large.Range(view, r, false)
	return response, err
}

// Read reads one key, to check that the member works. It does not wait for a long apply.
func (g *Gate) Read(ctx context.Context, linear bool) error {
	ctx = WithPrincipal(ctx, state.Cluster)
	view, err := g.probeView(ctx, linear)
	if err == nil {
		_, err = g.Range(ctx, view, &pb.RangeRequest{Key: []byte{0}, Limit: 1})
	}
	return err
}

// Alarms returns the alarms that concern this member. The corruption of another
// member does not, since that one serves no requests. An alarm that names no known
// member concerns all.
func (g *Gate) Alarms() []*pb.AlarmMember {
	view, self := g.backend.View(), g.backend.Status().Member
	return slices.DeleteFunc(view.Alarms(pb.AlarmType_NONE), func(a *pb.AlarmMember) bool {
		id := state.MemberID(a.MemberID)
		_, member := view.Member(id)
		return a.Alarm == pb.AlarmType_CORRUPT && member && id != self
	})
}

// Status returns what this member knows of the cluster now.
func (g *Gate) Status() backend.Status { return g.backend.Status() }
