package gate

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/singleflight"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/backend"
	"github.com/kvorum/kvorum/internal/format/electionpb"
	"github.com/kvorum/kvorum/internal/format/lockpb"
	"github.com/kvorum/kvorum/rpc"
)

// A member that is cut off, starting or a stale read replica would keep a call until it times out, although the client
// may know members that work. So it hands the call back with fault.HandedBack, after which etcd's Go client and the
// proxy try their next endpoint.
//
// That is decided before the handler runs, so nothing of the call was proposed (I11). A call that was admitted is never
// handed back: those that arrive before the member notices that it is cut off still time out.
//
// The client may have no other endpoint, and gives up after 100 attempts. So the member first holds the call, and serves
// it after all if it regains contact meanwhile. Other clients do not retry, and wait as they would with etcd.

// HandBack decides which calls are handed back.
type HandBack struct {
	// Immutable.
	backend   Backend
	limiter   *Limiter
	admission *Admission
	auth      *Auth

	// confirmed says that this member has caught up with a leader since its start, or since a call found it cut off.
	// Knowing a leader is not enough: a member that is far behind would forward a write, but not apply it in time.
	confirmed atomic.Bool
	lostAt    atomic.Pointer[time.Time] // when the first call was held; nil: none was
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
	return s.Recovery != nil || s.Stale || !h.inContact(s) && h.mayHandBack(ctx)
}

func (h *HandBack) inContact(s backend.Status) bool { return !s.CutOff && h.confirmed.Load() }

// mayHandBack reports whether the client of a call would repeat it, and another member might serve it. A call that
// requires a leader gets etcd's error instead.
func (h *HandBack) mayHandBack(ctx context.Context) bool {
	_, retries := rpc.Header(ctx, "client-api-version") // only etcd's Go client sends it
	if _, ok := rpc.Header(ctx, rpc.HandBack); ok {
		values := metadata.ValueFromIncomingContext(ctx, rpc.HandBack)
		retries = values[len(values)-1] == "true"
	}
	return retries && !requiresLeader(ctx) && !rpc.FromPipe(ctx) && len(h.backend.View().Members()) != 1
}

// serveOrHandBack returns nil once the call may be admitted, or fault.HandedBack. request is nil for a stream.
func (h *HandBack) serveOrHandBack(ctx context.Context, m *Method, request any) error {
	s := h.backend.Status()
	if s.Recovery == nil && !s.Stale && h.inContact(s) || !h.mayHandBack(ctx) {
		return nil
	}
	need, reads := h.needs(ctx, m, request), m.reads || onlyReads(request)
	// Clients retry a read after the error of a stale replica, which says more.
	if need == thisMember || s.Stale && reads || need == ownState && s.Recovery == nil {
		if !s.CutOff && !s.Stale {
			h.confirmContact() // so that later calls need not block
		}
		return nil
	}
	hold, cancel := context.WithTimeout(ctx, h.holdTime(ctx, reads))
	defer cancel()
	if need == ownState && h.admission.AwaitRecovery(hold, m.diagnostic) == nil {
		return nil
	}
	if need == wholeCluster && !s.Stale && h.awaitContact(hold) {
		return nil
	}
	<-hold.Done()
	return cmp.Or(ctx.Err(), error(fault.HandedBack))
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

// holdTime returns how long a call waits for this member before it is handed back. With the default request timeout of
// 7 s, the shortest hold is 109 ms and the longest 875 ms.
func (h *HandBack) holdTime(ctx context.Context, reads bool) time.Duration {
	shortest, longest := h.limiter.timeout/64, h.limiter.timeout/8
	now, left := time.Now(), time.Duration(math.MaxInt64)
	if end, ok := ctx.Deadline(); ok {
		left = end.Sub(now)
	}
	// The attempts of a write last longer than the request timeout. Clients retry a read even after that timeout, so
	// its attempts last until its deadline, or for more than a minute.
	hold := shortest
	if reads {
		hold = min(max(hold, left/32), longest)
	}
	// Most elections are over before any call is handed back.
	h.lostAt.CompareAndSwap(nil, &now)
	if lost := h.lostAt.Load(); lost != nil {
		hold = max(hold, longest-now.Sub(*lost))
	}
	return min(hold, left/4)
}

// awaitContact reports whether a call may be admitted before ctx ends.
func (h *HandBack) awaitContact(ctx context.Context) bool {
	h.confirmed.Store(false)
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
		err := h.backend.Barrier(ctx)
		if err == nil {
			h.confirmed.Store(true)
			h.lostAt.Store(nil)
		}
		return nil, err
	})
}
