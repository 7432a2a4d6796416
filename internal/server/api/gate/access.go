package gate

import (
	"context"
	"math"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/kvorum/kvorum/internal/monitoring/audit"
	"github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/server/api/login"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Tokens reads the tokens of requests.
type Tokens interface {
	Read(text string, now time.Time) (login.Claims, error)
}

// Auth finds the user of a request, and checks its rights against this member's state.
type Auth struct {
	// Immutable.
	backend          Backend
	tokens           Tokens
	jwt              bool       // see Options.JWT
	certificateUsers bool       // see Options.CertificateUsers
	audit            *audit.Log // nil: none
}

type identityKey struct{}

// identity is the principal of the requests with a context, once it is known.
type identity = atomic.Pointer[state.Principal]

// WithPrincipal returns the context of requests that are made by p.
func WithPrincipal(ctx context.Context, p state.Principal) context.Context {
	known := new(identity)
	known.Store(&p)
	return context.WithValue(ctx, identityKey{}, known)
}

// byCluster reports whether requests with a context are made by the cluster itself.
func byCluster(ctx context.Context) bool {
	known, _ := ctx.Value(identityKey{}).(*identity)
	return known != nil && known.Load() != nil && *known.Load() == state.Cluster
}

// withIdentity returns the context of a stream. Its client is authenticated once: the
// token may expire while the stream is open, and a client has no way to send another.
// What the user may do is still checked for every request.
func withIdentity(ctx context.Context) context.Context {
	return context.WithValue(ctx, identityKey{}, new(identity))
}

// identify returns the principal of a request, whether it came by gRPC, by HTTP or from
// a member, and what it may do: the user of its token, or else the name in its client
// certificate. A request without either has the zero principal, and so have all while
// authentication is disabled.
//
// Frequent requests pass the time of their beginning, since reading the clock again would
// take as long as the rest.
func (au *Auth) identify(ctx context.Context, view *state.View, now time.Time) (p state.Principal, a state.Access, err error) {
	known, _ := ctx.Value(identityKey{}).(*identity)
	if known != nil {
		if p := known.Load(); p != nil {
			return *p, view.Access(*p), nil
		}
	}
	if !view.Users().Enabled() {
		return p, view.Access(p), nil
	}
	if text, ok := tokenOf(ctx); ok {
		if isOwnToken(text) {
			return state.Cluster, view.Access(state.Cluster), nil
		}
		claims, err := au.tokens.Read(strings.TrimPrefix(text, "Bearer "), now)
		if err != nil {
			return p, a, fault.InvalidAuthToken
		}
		p = state.Principal{User: claims.User, Revision: claims.Revision}
		a = view.Access(p)
		if stale := fault.Of(a.User()) == fault.AuthOldRevision; !a.UserExists() || (stale && !au.jwt) {
			return state.Principal{}, a, fault.InvalidAuthToken
		}
	} else {
		if au.certificateUsers {
			p.User = rpc.CertificateName(ctx)
		}
		if hasOutdatedCertificate(ctx, view, p.User) {
			return state.Principal{}, a, fault.UserWasDeleted
		}
		if p.User != "" {
			p.Revision = math.MaxUint64 // a password change does not invalidate a certificate
		}
		a = view.Access(p)
	}
	if known != nil && p.User != "" {
		kept := p // copying here keeps p off the heap on the other paths
		known.Store(&kept)
	}
	au.noteUser(ctx, p.User)
	return p, a, nil
}

// tokenOf returns the token that a client has sent, if any.
func tokenOf(ctx context.Context) (text string, ok bool) {
	if text, ok = rpc.Header(ctx, "token"); !ok {
		text, ok = rpc.Header(ctx, "authorization")
	}
	return text, ok
}

// HTTPContext returns the context of a request that did not come by gRPC, which identifies
// its client as that of a call does.
func HTTPContext(r *http.Request) context.Context {
	ctx := r.Context()
	if text := r.Header.Get("Authorization"); text != "" {
		ctx = metadata.NewIncomingContext(ctx, metadata.Pairs("authorization", text))
	}
	from := &peer.Peer{Addr: TextAddress(r.RemoteAddr)}
	if address, err := netip.ParseAddrPort(r.RemoteAddr); err == nil {
		from.Addr = net.TCPAddrFromAddrPort(address)
	}
	if r.TLS != nil {
		from.AuthInfo = credentials.TLSInfo{State: *r.TLS}
	}
	return peer.NewContext(ctx, from)
}

// HTTPPrincipal returns the principal of a request that did not come by gRPC and has no
// password.
func (au *Auth) HTTPPrincipal(r *http.Request, view *state.View) (state.Principal, error) {
	p, _, err := au.identify(HTTPContext(r), view, time.Now())
	return p, err
}

// Access returns what the client of a request may do, as of a view.
func (au *Auth) Access(ctx context.Context, view *state.View) (state.Access, error) {
	_, a, err := au.identify(ctx, view, time.Now())
	return a, err
}

// TreeAccess is Access for the v2 API, in which clients without credentials have the
// rights of the role guest.
func (au *Auth) TreeAccess(ctx context.Context, view *state.View) (state.Access, error) {
	p, a, err := au.identify(ctx, view, time.Now())
	if err == nil && p == (state.Principal{}) {
		a = view.GuestAccess()
	}
	return a, err
}

// AllowTree is Allow for the v2 API.
func (au *Auth) AllowTree(ctx context.Context, check func(state.Access) error) error {
	return au.confirm(ctx, func() error { return au.AllowTreeNow(ctx, check) })
}

// AllowTreeNow is AllowNow for the v2 API.
func (au *Auth) AllowTreeNow(ctx context.Context, check func(state.Access) error) error {
	access, err := au.TreeAccess(ctx, au.backend.View())
	if err != nil {
		return err
	}
	return check(access)
}

// Allow returns the refusal of a request by check. It may wait: see confirm.
func (au *Auth) Allow(ctx context.Context, check func(state.Access) error) error {
	return au.confirm(ctx, func() error { return au.AllowNow(ctx, check) })
}

// confirm returns the refusal of a request by check. This member may not have applied yet
// what another one has confirmed to a client, for example that the user exists. So a
// refusal counts only if check repeats it after a barrier.
func (au *Auth) confirm(ctx context.Context, check func() error) error {
	err := check()
	if err == nil || !au.CatchUp(ctx) {
		return err
	}
	return check()
}

// AllowNow is Allow as of the present view. It does not block.
func (au *Auth) AllowNow(ctx context.Context, check func(state.Access) error) error {
	view := au.backend.View()
	if view.Unrestricted() {
		return nil
	}
	access, err := au.Access(ctx, view)
	if err != nil {
		return err
	}
	return check(access)
}

// CatchUp returns true once all that was committed before the call is applied here, or
// false if that is impossible.
func (au *Auth) CatchUp(ctx context.Context) bool {
	return au.backend.Status().Leader != 0 && au.backend.Barrier(ctx) == nil
}

// permitNow returns the principal of a command, or its refusal as of the present view. It
// does not block, so a refusal has to be confirmed.
//
// The rights are checked again when the command is applied, since they may change until
// then. This check keeps commands out of the log that would be refused. The only exception
// are commands of kinds that are CheckedOnce.
func (au *Auth) permitNow(ctx context.Context, c state.Command, now time.Time) (state.Principal, error) {
	p, access, err := au.identify(ctx, au.backend.View(), now)
	if err == nil {
		err = access.Command(c)
	}
	return p, err
}

// permit sets the principal of a command, or returns its refusal. It may wait.
func (au *Auth) permit(ctx context.Context, c *state.Command) error {
	once := c.Kind.CheckedOnce()
	if once && !byCluster(ctx) {
		// This member may not know yet that there are users, or that this one has lost its rights.
		if err := au.backend.Barrier(ctx); err != nil {
			return err
		}
	}
	return au.confirm(ctx, func() (err error) {
		if c.Principal, err = au.permitNow(ctx, *c, time.Now()); err == nil && once {
			c.Principal = c.Principal.Checked()
		}
		return err
	})
}

// A right is what a method requires of every request.
type right func(state.Access) error

var (
	anyone right = nil
	// keys are checked when the request is executed: by Reads.Range, by the handler, or
	// when the command is applied.
	keys right = nil

	user     = state.Access.User
	root     = state.Access.Root
	maintain = state.Access.Maintain
	backup   = state.Access.Backup
	hash     = state.Access.Hash
)

// Values of rule.reads. The audit level "writes" omits methods that only read.
const (
	read  = true
	write = false // includes maintenance; onlyReads detects requests of such methods that change nothing
)

// A rule is what the gate has to know of a method.
type rule struct {
	right right
	reads bool // read or write
}

// methods contains every method of every service. A server with a method that is missing here does not start.
var methods = map[string]rule{
	pb.KV_Range_FullMethodName:       {keys, read},
	pb.KV_RangeStream_FullMethodName: {keys, read},
	pb.KV_Put_FullMethodName:         {keys, write},
	pb.KV_DeleteRange_FullMethodName: {keys, write},
	pb.KV_Txn_FullMethodName:         {keys, write},
	pb.KV_Compact_FullMethodName:     {maintain, write},
	pb.Watch_Watch_FullMethodName:    {keys, read},

	pb.Lease_LeaseGrant_FullMethodName:      {user, write},
	pb.Lease_LeaseRevoke_FullMethodName:     {keys, write},
	pb.Lease_LeaseKeepAlive_FullMethodName:  {keys, read},
	pb.Lease_LeaseTimeToLive_FullMethodName: {user, read}, // the handler also checks the lease's keys
	pb.Lease_LeaseLeases_FullMethodName:     {user, read}, // the handler also checks the leases' keys

	pb.Cluster_MemberList_FullMethodName:    {user, read},
	pb.Cluster_MemberAdd_FullMethodName:     {root, write},
	pb.Cluster_MemberRemove_FullMethodName:  {root, write},
	pb.Cluster_MemberUpdate_FullMethodName:  {root, write},
	pb.Cluster_MemberPromote_FullMethodName: {root, write},

	pb.Maintenance_Status_FullMethodName:     {user, read},
	pb.Maintenance_Alarm_FullMethodName:      {user, write}, // changing an alarm needs further rights
	pb.Maintenance_Defragment_FullMethodName: {maintain, write},
	pb.Maintenance_MoveLeader_FullMethodName: {maintain, write},
	pb.Maintenance_Hash_FullMethodName:       {hash, write},
	pb.Maintenance_HashKV_FullMethodName:     {hash, write},
	pb.Maintenance_Snapshot_FullMethodName:   {backup, write},
	pb.Maintenance_Downgrade_FullMethodName:  {root, write},

	pb.Auth_Authenticate_FullMethodName:         {anyone, write},
	pb.Auth_AuthStatus_FullMethodName:           {anyone, read},
	pb.Auth_UserGet_FullMethodName:              {keys, read}, // users may read their own record
	pb.Auth_RoleGet_FullMethodName:              {keys, read}, // users may read their own roles
	pb.Auth_AuthEnable_FullMethodName:           {root, write},
	pb.Auth_AuthDisable_FullMethodName:          {root, write},
	pb.Auth_UserAdd_FullMethodName:              {root, write},
	pb.Auth_UserList_FullMethodName:             {root, read},
	pb.Auth_UserDelete_FullMethodName:           {root, write},
	pb.Auth_UserChangePassword_FullMethodName:   {root, write},
	pb.Auth_UserGrantRole_FullMethodName:        {root, write},
	pb.Auth_UserRevokeRole_FullMethodName:       {root, write},
	pb.Auth_RoleAdd_FullMethodName:              {root, write},
	pb.Auth_RoleList_FullMethodName:             {root, read},
	pb.Auth_RoleDelete_FullMethodName:           {root, write},
	pb.Auth_RoleGrantPermission_FullMethodName:  {root, write},
	pb.Auth_RoleRevokePermission_FullMethodName: {root, write},

	lockpb.Lock_Lock_FullMethodName:             {keys, write},
	lockpb.Lock_Unlock_FullMethodName:           {keys, write},
	electionpb.Election_Campaign_FullMethodName: {keys, write},
	electionpb.Election_Proclaim_FullMethodName: {keys, write},
	electionpb.Election_Resign_FullMethodName:   {keys, write},
	electionpb.Election_Leader_FullMethodName:   {keys, read},
	electionpb.Election_Observe_FullMethodName:  {keys, read},

	heartbeatpb.Heartbeats_Send_FullMethodName: {keys, read},
	heartbeatpb.Turns_Take_FullMethodName:      {user, read},

	// The audit log has the transactions of these calls.
	queuepb.Queues_Enqueue_FullMethodName: {user, read},
	queuepb.Queues_Claim_FullMethodName:   {user, read},
	queuepb.Queues_Take_FullMethodName:    {user, read},
	queuepb.Queues_Renew_FullMethodName:   {user, read},
	queuepb.Queues_Release_FullMethodName: {user, read},

	followpb.Follow_Status_FullMethodName:  {user, read},
	followpb.Follow_Promote_FullMethodName: {root, write},

	grpc_health_v1.Health_Check_FullMethodName: {anyone, read},
	grpc_health_v1.Health_List_FullMethodName:  {anyone, read},
	grpc_health_v1.Health_Watch_FullMethodName: {anyone, read},
}
