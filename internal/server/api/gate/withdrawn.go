package gate

import (
	"context"
	"crypto/tls"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

// OpenCalls are the streams and the calls that wait for other clients.
type OpenCalls struct {
	// Immutable.
	backend Backend
	auth    *Auth

	mu struct {
		sync.Mutex
		calls map[*openCall]struct{}
	}
}

func newOpenCalls(b Backend, auth *Auth) *OpenCalls {
	o := &OpenCalls{backend: b, auth: auth}
	o.mu.calls = map[*openCall]struct{}{}
	return o
}

type openCall struct {
	known  *identity
	cancel context.CancelCauseFunc
	opened *state.Users // the users as they were when the call began
}

// withdrawn returns the fault that ends the call as of a view, or nil.
func (c *openCall) withdrawn(view *state.View) *fault.Fault {
	p := c.known.Load()
	if p == nil {
		return nil
	}
	if f := view.Withdrawn(*p); f != nil {
		return f
	}
	// A member that catches up may apply the deletion of a user together with the creation of another of that name.
	before, _ := c.opened.Deleted(p.User)
	if now, _ := view.Users().Deleted(p.User); now > before && view.Users().Enabled() {
		return fault.PermissionRefused
	}
	return nil
}

// guardUser returns the context of a long call, which ends with a fault when its user is suspended or deleted. The
// caller calls done when the call has ended.
func (o *OpenCalls) guardUser(ctx context.Context) (_ context.Context, done func()) {
	if ctx.Value(identityKey{}) == nil {
		ctx = withIdentity(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	call := &openCall{ctx.Value(identityKey{}).(*identity), cancel, o.backend.View().Users()}
	o.mu.Lock()
	o.mu.calls[call] = struct{}{}
	o.mu.Unlock()
	_, _ = o.auth.Access(ctx, o.backend.View()) // identifies an idle stream; the handler reports any error
	return ctx, func() {
		cancel(nil)
		o.mu.Lock()
		defer o.mu.Unlock()
		delete(o.mu.calls, call)
	}
}

// EndAll ends all streams and all calls that wait for other clients.
func (o *OpenCalls) EndAll(cause *fault.Fault) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for call := range o.mu.calls {
		call.cancel(cause)
	}
}

// EndWithdrawn ends the open calls of each user that is suspended or deleted, until ctx ends.
func (o *OpenCalls) EndWithdrawn(ctx context.Context) {
	for ctx.Err() == nil {
		view := o.backend.View()
		o.mu.Lock()
		for call := range o.mu.calls {
			if f := call.withdrawn(view); f != nil {
				call.cancel(f)
			}
		}
		o.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-view.UsersChanged():
		}
	}
}

// stampDeletions adds the time to the deletions of users in a request, if certificates can name users.
func (au *Auth) stampDeletions(request any) {
	q, ok := request.(*commandpb.AuthRequest)
	if !ok || !au.certificateUsers {
		return
	}
	for _, c := range q.Changes {
		if c.Op == commandpb.AuthChange_DELETE_USER {
			c.Created = time.Now().UnixMilli()
		}
	}
}

// predatesDeletion reports whether the client certificate of a connection was issued before its user was last
// deleted. Such a certificate is not valid for a new user with the same name.
func predatesDeletion(view *state.View, conn *tls.ConnectionState) bool {
	if conn == nil || len(conn.VerifiedChains) == 0 {
		return false
	}
	cert := conn.VerifiedChains[0][0]
	at, deleted := view.Users().Deleted(cert.Subject.CommonName)
	return deleted && certificate.IssueTime(cert).UnixMilli() <= at
}

// hasOutdatedCertificate is predatesDeletion for the connection of a call by a user.
func hasOutdatedCertificate(ctx context.Context, view *state.View, user string) bool {
	if _, deleted := view.Users().Deleted(user); !deleted {
		return false
	}
	from, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}
	info, ok := from.AuthInfo.(credentials.TLSInfo)
	return ok && predatesDeletion(view, &info.State)
}

// DropOutdatedCertificates returns a handler that treats the certificates of deleted users as absent. HTTP handlers
// pass only the name in a certificate on to the gRPC services, which therefore cannot check its age.
func (au *Auth) DropOutdatedCertificates(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if predatesDeletion(au.backend.View(), r.TLS) {
			conn := *r.TLS
			conn.VerifiedChains, conn.PeerCertificates = nil, nil
			r = r.WithContext(r.Context())
			r.TLS = &conn
		}
		next.ServeHTTP(w, r)
	})
}

// handleGuarded calls the handler of a unary call, within guardUser if the call waits for other clients.
func (m *Method) handleGuarded(ctx context.Context, request any, handle grpc.UnaryHandler) (any, error) {
	if !m.waits {
		return handle(ctx, request)
	}
	ctx, done := m.calls.gate.Open.guardUser(ctx)
	defer done()
	response, err := handle(ctx, request)
	if cause := fault.Of(context.Cause(ctx)); err != nil && cause != nil {
		return nil, cause
	}
	return response, err
}
