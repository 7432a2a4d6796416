package gate

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/singleflight"

	"github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// A member that is cut off, starting, catching up or a stale read replica would keep a call until it times out, although
// the client may know members that work. So it hands the call back with fault.HandedBack, after which etcd's Go client
// and the proxy try their next endpoint.
//
// That is decided before the handler runs, so nothing of the call was proposed (I11). A write that was admitted is never
// handed back: those that arrive before the member notices that it is cut off still time out.
//
// Each hand-back uses up one of the client's attempts, and the member cannot tell whether the others have a quorum. So it
// first holds the call, and serves it if it regains contact meanwhile. A short hold suits a client that has a working
// member, and a long one suits a client that must outlast the outage; attempt.hold chooses from what the client has done
// so far. Clients that do not retry are never handed a call back, and wait as they would with etcd.
//
// A member that the cluster has removed holds no call. It also hands back the reads and renewals that its stop interrupts, since
// they would have finished before an orderly stop.

// HandBack decides which calls are handed back.
type HandBack struct {
	// Immutable.
	backend   Backend
	limiter   *Limiter
	admission *Admission
	auth      *Auth

	// confirmed is Status.Interruptions at the start of the last successful barrier, or nil. It shows whether this member
	// has caught up with a leader since it started, was frozen or was cut off. Knowing a leader is not enough: a member
	// that is far behind would forward a write, but not apply it in time.
	confirmed atomic.Pointer[uint64]
	joined    atomic.Bool            // a barrier has succeeded since the start
	outage    atomic.Pointer[outage] // nil until a call is held
	barriers  singleflight.Group
}

// need is what a call requires of this member.
type need int

const (
	thisMember   need = iota // it is never handed back
	ownState                 // any member that has recovered serves it
	wholeCluster             // it needs a leader and a quorum
)

// Holds reports whether admitting a call may block.
func (h *HandBack) Holds(ctx context.Context) bool {
	s := h.backend.Status()
	unready := s.Recovery != nil || s.Stale
	return unready || (s.Leader == 0 && requiresLeader(ctx)) || (!h.inContact(s) && h.mayHandBack(ctx))
}

func (h *HandBack) inContact(s memberinfo.Status) bool {
	confirmed := h.confirmed.Load()
	return !s.CutOff && confirmed != nil && *confirmed >= s.Interruptions
}

// CaughtUp reports whether this member has caught up with a leader since its last interruption. It waits briefly, since a
// member that is not behind needs only one barrier to show that.
func (h *HandBack) CaughtUp(ctx context.Context) bool {
	const waitMax = 400 * time.Millisecond // clients regard a member as silent after half a second
	if h.inContact(h.backend.Status()) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, waitMax)
	defer cancel()
	return h.awaitContact(ctx)
}

// retries reports whether the client of a call repeats it at another member if it is handed back.
func retries(ctx context.Context) bool {
	if _, ok := rpc.Header(ctx, extension.HandBackHeader); ok {
		return rpc.LastHeader(ctx, extension.HandBackHeader) == "true"
	}
	_, ok := rpc.Header(ctx, "client-api-version") // only etcd's Go client sends it
	return ok
}

// MovesOn reports whether the client of a renewal is known to turn to another member after an early error. That holds for etcd's
// Go client, for Node's etcd3, for kvorum's clients and proxy, and for /api/v1. Others may take the error as final, although they
// would leave a silent member. The JSON gateway sends extension.HandBackHeader for them.
func MovesOn(ctx context.Context) bool {
	if rpc.FromPipe(ctx) {
		return rpc.LastHeader(ctx, extension.HandBackHeader) != "false"
	}
	_, hasPool := rpc.Header(ctx, extension.FailoverHeader)
	agent, _ := rpc.Header(ctx, "user-agent")
	return hasPool || retries(ctx) || strings.Contains(agent, "grpc-node-js/")
}

// mayHandBack reports whether the client of a call would repeat it, and another member might serve it. A call that
// requires a leader gets etcd's error instead, unless this member was removed.
func (h *HandBack) mayHandBack(ctx context.Context) bool {
	if !retries(ctx) || rpc.FromPipe(ctx) {
		return false
	}
	return (!requiresLeader(ctx) && len(h.backend.View().Members()) != 1) || h.backend.Status().Removed
}

// ifRemoved returns fault.HandedBack for a read or renewal that the removal of this member has interrupted, and otherwise err.
// request returns nil for a stream.
func (h *HandBack) ifRemoved(ctx context.Context, m *Method, request func() any, err error) error {
	if !errors.Is(err, fault.Stopped) || !h.backend.Status().Removed || !h.mayHandBack(ctx) {
		return err
	}
	if strings.HasPrefix(m.name, "/"+queuepb.Queues_ServiceDesc.ServiceName+"/") {
		return err // it is a read only for the audit log, and may have been proposed
	}
	r := request()
	isRead := r != nil && (m.reads || onlyReads(r)) && h.needs(ctx, m, r) != thisMember
	if isRead || m.name == pb.Lease_LeaseKeepAlive_FullMethodName {
		return fault.HandedBack
	}
	return err
}

// serveOrHandBack returns nil once the call may be admitted, or fault.HandedBack. request is nil for a stream.
func (h *HandBack) serveOrHandBack(ctx context.Context, m *Method, request any) error {
	s := h.backend.Status()
	serving := s.Recovery == nil && !s.Stale && h.inContact(s)
	if serving || !h.mayHandBack(ctx) {
		return nil
	}
	if m.name == pb.KV_RangeStream_FullMethodName {
		return h.ServeOrDivert(ctx, false) // the handler knows whether the list is linearizable
	}
	need, reads := h.needs(ctx, m, request), m.reads || onlyReads(request)
	// Clients retry a read after the error of a stale replica, which says more.
	staleRead := s.Stale && reads
	recoveredLocalRead := need == ownState && s.Recovery == nil
	if need == thisMember || staleRead || recoveredLocalRead {
		if !s.CutOff && !s.Stale {
			h.confirmContact() // so that later calls need not block
		}
		return nil
	}
	if s.Removed {
		return fault.HandedBack
	}
	o, call := h.currentOutage(), identify(ctx, m.name, request)
	_, announced := rpc.Header(ctx, extension.HandBackHeader)
	a := attempt{
		left: timeLeft(ctx), outage: time.Since(o.began), fate: o.fateOf(call), reads: reads, announced: announced,
		leaderless: s.CutOff && !s.Stale, starting: !h.joined.Load(),
	}
	// etcd's client logs in, without a deadline, whenever it opens a stream.
	loginForStream := m.name == pb.Auth_Authenticate_FullMethodName && a.left == noDeadline
	a.stream = request == nil || loginForStream

	hold, cancel := context.WithTimeout(ctx, a.hold(h.limiter.timeout))
	defer cancel()
	if h.await(hold, m.diagnostic, need) && !h.backend.Status().Removed {
		return nil
	}
	if !a.stream && !a.announced {
		o.handBack(call)
	}
	return cmp.Or(ctx.Err(), error(fault.HandedBack))
}

// ServeOrDivert returns nil once a streamed list may be read, or sends its client to another member. etcd's Go client
// never repeats that stream, so a member that has not caught up since its start must leave the client's rotation. A
// starting etcd is not in the rotation either.
func (h *HandBack) ServeOrDivert(ctx context.Context, linear bool) error {
	unready := func() bool {
		if !linear {
			return h.backend.Status().Recovery != nil
		}
		if !h.joined.Load() {
			h.confirmContact()
		}
		return !h.joined.Load()
	}
	if _, announced := rpc.Header(ctx, extension.HandBackHeader); announced || !h.mayHandBack(ctx) || !unready() {
		return nil
	}
	a := attempt{left: timeLeft(ctx), reads: true, stream: true}
	hold, cancel := context.WithTimeout(ctx, a.hold(h.limiter.timeout))
	defer cancel()
	n := ownState
	if linear {
		n = wholeCluster
	}
	if h.await(hold, false, n) {
		return nil
	}
	rpc.Divert(ctx, unready)
	return fault.HandedBack
}

func timeLeft(ctx context.Context) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		return time.Until(end)
	}
	return noDeadline
}

func (h *HandBack) currentOutage() *outage {
	for {
		if o := h.outage.Load(); o != nil {
			return o
		}
		h.outage.CompareAndSwap(nil, newOutage())
	}
}

// await reports whether this member can serve a call before ctx ends, which may be after several request timeouts.
func (h *HandBack) await(ctx context.Context, diagnostic bool, n need) bool {
	for {
		if n == ownState && h.admission.AwaitRecovery(ctx, diagnostic) == nil {
			return true
		}
		if n == wholeCluster && !h.backend.Status().Stale && h.awaitContact(ctx) {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-time.After(shortestHold(h.limiter.timeout)):
		}
	}
}

func (h *HandBack) needs(ctx context.Context, m *Method, request any) need {
	switch r := request.(type) {
	case nil:
		return h.streamNeeds(ctx, m)
	case *pb.RangeRequest:
		if r.Serializable {
			return ownState
		}
	case *pb.TxnRequest:
		linear := func(op *pb.RequestOp) bool { return !op.GetRequestRange().GetSerializable() }
		if !slices.ContainsFunc(r.Success, linear) && !slices.ContainsFunc(r.Failure, linear) {
			return ownState
		}
	case *pb.AlarmRequest:
		return wholeCluster
	case *pb.LeaseLeasesRequest:
		return ownState
	case *pb.MemberListRequest:
		if !r.Linearizable {
			return thisMember
		}
	}
	service, _, _ := strings.Cut(m.name[1:], "/")
	if !clusterServices[service] {
		return thisMember
	}
	return wholeCluster
}

// clusterServices are those that any member serves alike. Clients address the others, such as Maintenance, to one.
var clusterServices = map[string]bool{
	pb.KV_ServiceDesc.ServiceName:               true,
	pb.Lease_ServiceDesc.ServiceName:            true,
	pb.Cluster_ServiceDesc.ServiceName:          true,
	pb.Auth_ServiceDesc.ServiceName:             true,
	queuepb.Queues_ServiceDesc.ServiceName:      true,
	lockpb.Lock_ServiceDesc.ServiceName:         true,
	electionpb.Election_ServiceDesc.ServiceName: true,
}

// streamNeeds hands back only the streams that clients open again.
func (h *HandBack) streamNeeds(ctx context.Context, m *Method) need {
	if m.name == pb.Lease_LeaseKeepAlive_FullMethodName {
		return wholeCluster // only the leader renews leases
	}
	if m.name != pb.Watch_Watch_FullMethodName {
		return thisMember
	}
	// This member may not know the key of a new token yet, and a client never retries a watcher that was rejected.
	if _, err := h.auth.Access(ctx, h.backend.View()); err != nil {
		return wholeCluster
	}
	return ownState
}

// awaitContact reports whether a call may be admitted before ctx ends.
func (h *HandBack) awaitContact(ctx context.Context) bool {
	h.confirmed.Store(nil)
	select {
	case r := <-h.confirmContact():
		return r.Err == nil || errors.Is(r.Err, fault.Stopped) // a stopped member still serves logins for a snapshot
	case <-ctx.Done():
		return false
	}
}

// confirmContact starts a barrier unless one is running, and returns a channel for its result. The barrier outlives the
// call: on a slow network it may take longer than any call is held.
func (h *HandBack) confirmContact() <-chan singleflight.Result {
	return h.barriers.DoChan("", func() (any, error) {
		ctx, cancel := h.limiter.Limited(context.Background())
		defer cancel()
		before := h.backend.Status().Interruptions
		err := h.backend.Barrier(ctx)
		if err == nil {
			h.confirmed.Store(&before)
			h.joined.Store(true)
			h.outage.Store(nil)
		}
		return nil, err
	})
}
