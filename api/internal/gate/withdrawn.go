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

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/base/certificate"
	"github.com/kvorum/kvorum/internal/format/commandpb"
	"github.com/kvorum/kvorum/state"
)

// openCalls are the streams and the calls that wait for other clients.
type openCalls struct {
	sync.Mutex
	calls map[*openCall]struct{}
}

type openCall struct {
	known  *identity
	cancel context.CancelCauseFunc
	opened *state.Users // when the call began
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
func (g *Gate) guardUser(ctx context.Context) (_ context.Context, done func()) {
	if ctx.Value(identityKey{}) == nil {
		ctx = withIdentity(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	call := &openCall{ctx.Value(identityKey{}).(*identity), cancel, g.backend.View().Users()}
	g.open.Lock()
	if g.open.calls == nil {
		g.open.calls = map[*openCall]struct{}{}
	}
	g.open.calls[call] = struct{}{}
	g.open.Unlock()
	_, _ = g.Access(ctx, g.backend.View()) // identifies an idle stream; the handler reports any error
	return ctx, func() {
		cancel(nil)
		g.open.Lock()
		defer g.open.Unlock()
		delete(g.open.calls, call)
	}
}

// EndWithdrawnCalls ends the open calls of each user that is suspended or deleted, until ctx ends.
func (g *Gate) EndWithdrawnCalls(ctx context.Context) {
	for ctx.Err() == nil {
		view := g.backend.View()
		g.open.Lock()
		for call := range g.open.calls {
			if f := call.withdrawn(view); f != nil {
				call.cancel(f)
			}
		}
		g.open.Unlock()
		select {
		case <-ctx.Done():
		case <-view.UsersChanged():
		}
	}
}

// stampDeletions adds the time to the deletions of users in a request, if certificates can name users.
func (g *Gate) stampDeletions(request any) {
	q, ok := request.(*commandpb.AuthRequest)
	if !ok || !g.options.CertificateUsers {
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
func (g *Gate) DropOutdatedCertificates(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if predatesDeletion(g.backend.View(), r.TLS) {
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
	ctx, done := m.calls.gate.guardUser(ctx)
	defer done()
	response, err := handle(ctx, request)
	if cause := fault.Of(context.Cause(ctx)); err != nil && cause != nil {
		return nil, cause
	}
	return response, err
}
