// Package v3 serves etcd's gRPC API. Each service has a file. A handler validates the
// request, passes it to the gate, and encodes the response; all that depends on stored
// data is decided by package state.
//
// kv.go describes the unary methods of KV, and method.go serves them and LeaseRevoke.
package v3

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/wire"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Backend is the member behind the services.
type Backend interface {
	gate.Backend

	// WaitSwept returns once the history that the compaction at rev ended has been
	// removed from the disk.
	WaitSwept(ctx context.Context, rev state.Revision) error

	// Snapshot returns a snapshot of the state, which the caller closes.
	Snapshot() (*state.Snapshot, error)

	// Defragment returns once the space of deleted data has been given back to the
	// file system.
	Defragment(ctx context.Context) error

	// MoveLeader transfers leadership to a voting member, and returns once that member
	// leads. Only the leader can.
	MoveLeader(ctx context.Context, to state.MemberID) error

	// ReachableSince returns since when another member has been reachable from this
	// one, or the zero time if it is not.
	ReachableSince(id state.MemberID) time.Time

	// CaughtUp returns an error unless a learner has nearly all of the leader's log. It
	// calls the leader.
	CaughtUp(ctx context.Context, learner state.MemberID) error

	// Hub returns the source of events.
	Hub() *watch.Hub

	// Renew resets the remaining time of leases at the leader, and returns for how
	// many seconds each was granted, or 0 if it does not exist. It waits for a leader
	// until ctx ends.
	Renew(ctx context.Context, ids []state.LeaseID) ([]int64, error)

	// Remaining returns how many seconds are left of each lease, or -1 if it does not
	// exist. It waits as Renew does.
	Remaining(ctx context.Context, ids []state.LeaseID) ([]int64, error)

	// SortByEnd sorts leases by expiry if this member leads. Other members do not know
	// it.
	SortByEnd(ids []state.LeaseID)
}

// Options have no defaults: package api sets all of them.
type Options struct {
	Queues queuepb.QueuesServer

	ResponseBytesMax int  // size at which a watch response is split, if the watcher requests fragments
	PeersUseTLS      bool // refuse peer URLs without TLS
	LocalPeersClear  bool // exempt loopback URLs from PeersUseTLS
	LeaseSecondsMin  int64
	Version          string
	ClusterVersion   string // reported unless a downgrade is enabled
	Logins           Logins
	Follower         Follower     // nil: the service does not exist
	Connections      func() int64 // the number of open client connections
	Metrics          *metric.Registry
}

// Registrar is a server of package rpc. Another one will do if its streams take
// rpc.Messages and it calls an rpc.Handler with mayBlock, which makes it answer.
type Registrar interface {
	grpc.ServiceRegistrar
	Handle(path string, h rpc.Handler)
}

type server struct {
	// Immutable after Register.
	options Options
	gate    *gate.Gate
	backend Backend
	fleet   *fleet

	snapshots        chan struct{} // holds an element for each snapshot that is being sent
	snapshotsWaiting atomic.Int64
}

// Register registers all services with r.
func Register(o Options, g *gate.Gate, calls *gate.Calls, b Backend, r Registrar) {
	s := &server{options: o, gate: g, backend: b, snapshots: make(chan struct{}, snapshotsMax)}
	s.fleet = newFleet(o.Connections)
	w := wrapped{r, calls}
	pb.RegisterKVServer(w, kv{server: s})
	pb.RegisterWatchServer(w, watches{server: s, metrics: newWatchMetrics(o.Metrics)})
	pb.RegisterLeaseServer(w, lease{server: s})
	pb.RegisterClusterServer(w, cluster{server: s})
	pb.RegisterMaintenanceServer(w, maintenance{server: s})
	pb.RegisterAuthServer(w, auth{server: s, logins: o.Logins})
	lockpb.RegisterLockServer(w, lock{server: s})
	electionpb.RegisterElectionServer(w, election{server: s})
	heartbeatpb.RegisterHeartbeatsServer(w, heartbeats{server: s})
	heartbeatpb.RegisterTurnsServer(w, slots{server: s})
	grpc_health_v1.RegisterHealthServer(w, health{backend: b, fleet: s.fleet, handBack: s.gate.HandBack, admission: s.gate.Admission})
	queuepb.RegisterQueuesServer(w, o.Queues)
	if o.Follower != nil {
		followpb.RegisterFollowServer(w, follow{follower: o.Follower})
	}
	s.handleKV(r, calls)
	s.handleLeaseRevoke(r, calls)
}

// wrapped registers services whose calls are admitted and counted.
type wrapped struct {
	server grpc.ServiceRegistrar
	calls  *gate.Calls
}

func (w wrapped) RegisterService(desc *grpc.ServiceDesc, impl any) {
	w.server.RegisterService(w.calls.Wrap(desc), impl)
}

// header returns the header of a response.
func (s *server) header(rev state.Revision) *pb.ResponseHeader {
	h := &pb.ResponseHeader{Revision: int64(rev)}
	s.fill(h)
	return h
}

// appendHeader appends the header of an encoded response.
func (s *server) appendHeader(out []byte, rev state.Revision) []byte {
	h := headers.Get().(*pb.ResponseHeader)
	h.Revision = int64(rev)
	s.fill(h)
	out = wire.AppendHeader(out, h)
	headers.Put(h)
	return out
}

var headers = sync.Pool{New: func() any { return new(pb.ResponseHeader) }}

// fill adds to a header what the state does not know.
func (s *server) fill(h *pb.ResponseHeader) {
	status := s.backend.Status()
	h.ClusterId, h.MemberId, h.RaftTerm = uint64(status.Cluster), uint64(status.Member), uint64(status.Term)
}

// headerResponse is a response with a header.
type headerResponse interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// propose proposes a request and returns the state's response with a complete header.
func propose[R headerResponse](ctx context.Context, s *server, kind state.Kind, req proto.Message) (R, error) {
	out, err := s.gate.Writes.Propose(ctx, kind, req)
	return complete[R](s, out, err)
}

// proposeOnce is like propose, but honors the request ID of the call, whose request is sent.
func proposeOnce[R headerResponse](ctx context.Context, s *server, kind state.Kind, req, sent proto.Message) (response R, _ error) {
	encoded, err := wire.Append([]byte{}, sent)
	if err != nil {
		return response, err
	}
	out, err := s.gate.Writes.ProposeOnce(ctx, kind, req, encoded)
	return complete[R](s, out, err)
}

// configure is like propose, but for a membership change.
func configure[R headerResponse](ctx context.Context, s *server, kind state.Kind, req proto.Message, change memberinfo.Change) (R, error) {
	out, err := s.gate.Writes.Configure(ctx, kind, req, change)
	return complete[R](s, out, err)
}

func complete[R headerResponse](s *server, out state.Outcome, err error) (response R, _ error) {
	if err != nil {
		return response, err
	}
	response = out.Response.(R)
	s.fill(response.GetHeader())
	return response, nil
}
