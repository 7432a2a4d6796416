package gate

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/kvorum/kvorum/internal/monitoring/audit"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/record"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Ways to identify a user.
const (
	ByToken       = "token"
	ByPassword    = "password"
	ByCertificate = "certificate"
	ByMember      = "member" // a member that joins or becomes a voter: it has no user
)

// Audit decides which requests the audit log contains, and finds their users.
type Audit struct {
	// Immutable.
	log     *audit.Log // nil: none
	backend Backend
	auth    *Auth
}

// onlyReads reports whether a request only reads, though its method may write.
func onlyReads(request any) bool {
	switch r := request.(type) {
	case *pb.AlarmRequest:
		return r.Action == pb.AlarmRequest_GET
	case *pb.TxnRequest:
		for _, branch := range [][]*pb.RequestOp{r.Success, r.Failure} {
			for _, op := range branch {
				if op.GetRequestRange() == nil {
					return false
				}
			}
		}
		return true
	}
	return false
}

// Records reports whether the audit log contains a request that ended with err.
// Unauthorized requests are recorded like writes.
func (a *Audit) Records(reads bool, err error) bool {
	return a.log.Enabled() && (!reads || a.log.Reads() || Unauthorized(err))
}

// Record writes a request to the audit log, which must be enabled.
func (a *Audit) Record(e *record.Entry) {
	e.Harmless = e.Refusal != nil && (e.Refusal == fault.TooManyOps || Unauthorized(e.Refusal))
	e.Write(a.log.Add)
}

// Unauthorized reports whether a request was refused because of its user.
func Unauthorized(err error) bool {
	if err == nil {
		return false
	}
	switch fault.Of(err) {
	case fault.PermissionRefused, fault.AuthFailed, fault.InvalidAuthToken, fault.AuthOldRevision, fault.UserEmpty, fault.UserNotFound,
		fault.UserSuspended, fault.UserWasDeleted:
		return true
	}
	return false
}

type notesKey struct{}

// notes is what the audit log needs to know of a request and only its handler finds out.
// The user may no longer exist when the request ends, or authentication may be disabled.
type notes struct {
	user    atomic.Pointer[string]
	method  *Method     // the called method; set only for streams
	noted   atomic.Bool // requests of the stream were recorded
	request any         // the request of a server-streaming call
}

// WithNotes returns the context of a request that may be recorded.
func (a *Audit) WithNotes(ctx context.Context) context.Context {
	if !a.log.Enabled() {
		return ctx
	}
	return context.WithValue(ctx, notesKey{}, new(notes))
}

// noteUser notes the user of a request once identify knows it.
func (au *Auth) noteUser(ctx context.Context, user string) {
	if !au.audit.Enabled() || user == "" {
		return
	}
	if n, ok := ctx.Value(notesKey{}).(*notes); ok && n.user.Load() == nil {
		kept := user // copying here keeps user off the heap on the other paths
		n.user.Store(&kept)
	}
}

// caller returns the user of a call, and how it was identified. user is what is known
// already.
func (a *Audit) caller(ctx context.Context, user string) (_, by string) {
	if user == "" {
		if n, ok := ctx.Value(notesKey{}).(*notes); ok && n.user.Load() != nil {
			user = *n.user.Load()
		} else if p, _, err := a.auth.identify(ctx, a.backend.View(), time.Now()); err == nil {
			user = p.User
		}
	}
	if user != "" {
		if _, ok := tokenOf(ctx); ok {
			return user, ByToken
		}
		return user, ByCertificate
	}
	// While authentication is disabled, a certificate still says who calls.
	if user = rpc.CertificateName(ctx); user != "" {
		return user, ByCertificate
	}
	return "", ""
}

// textAddress is an address that is known as text only.
type textAddress string

func (textAddress) Network() string  { return "tcp" }
func (a textAddress) String() string { return string(a) }

// TextAddress returns an address that is known as text only.
func TextAddress(text string) net.Addr { return textAddress(text) }

func addressOf(ctx context.Context) net.Addr {
	if p, ok := peer.FromContext(ctx); ok {
		if a, ok := p.Addr.(*net.TCPAddr); ok {
			return a
		}
	}
	return textAddress(rpc.ClientHost(ctx))
}

// recordCall writes a call to the audit log. err is its error as the handler returned it.
func (a *Audit) recordCall(ctx context.Context, m *Method, began time.Time, took time.Duration, known string, request, response any, err error) {
	omittedRead := onlyReads(request) && !a.log.Reads() && !Unauthorized(err)
	if omittedRead || isProbe(request) {
		return
	}
	e := record.Entry{
		Call: m.name, Began: began, Took: took, From: addressOf(ctx), Request: request, Response: response,
		Result: "OK",
	}
	if err != nil {
		e.Result, e.Refusal = status.Code(StatusOf(err)).String(), fault.Of(err)
	}
	if login, ok := request.(*pb.AuthenticateRequest); ok {
		e.User, e.By = login.Name, ByPassword
	} else {
		e.User, e.By = a.caller(ctx, known)
	}
	a.Record(&e)
}

// isProbe reports whether a request is one of the health checks that clients and proxies send every second. Neither
// returns a value.
func isProbe(request any) bool {
	switch r := request.(type) {
	case *grpc_health_v1.HealthCheckRequest:
		return true
	case *pb.RangeRequest:
		return r.GetKeysOnly() && string(r.Key) == "health" && len(r.RangeEnd) == 0
	}
	return false
}

// RecordRequest writes one of the requests of a stream to the audit log. ctx is that of the
// stream.
func (a *Audit) RecordRequest(ctx context.Context, began time.Time, request any, err error) {
	n, ok := ctx.Value(notesKey{}).(*notes)
	if ok && a.Records(n.method.reads, err) {
		n.noted.Store(true)
		a.recordCall(ctx, n.method, began, time.Since(began), "", request, nil, err)
	}
}

// renewal is the method under which renewals are recorded, also those that arrive with a heartbeat on a watch stream.
var renewal = &Method{name: pb.Lease_LeaseKeepAlive_FullMethodName}

// RecordRenewals is RecordRequest for the renewals of leases.
func (a *Audit) RecordRenewals(ctx context.Context, began time.Time, ids []state.LeaseID, err error) {
	if n, ok := ctx.Value(notesKey{}).(*notes); ok && a.Records(read, err) {
		n.noted.Store(true)
		for _, id := range ids {
			a.recordCall(ctx, renewal, began, time.Since(began), "", &pb.LeaseKeepAliveRequest{ID: int64(id)}, nil, err)
		}
	}
}

// recordStream writes a call of a streaming method to the audit log, unless its requests
// were written.
func (a *Audit) recordStream(ctx context.Context, n *notes, began time.Time, err error) {
	if a.Records(n.method.reads, err) && !n.noted.Load() {
		a.recordCall(ctx, n.method, began, time.Since(began), "", n.request, nil, err)
	}
}
