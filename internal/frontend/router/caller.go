package router

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// caller is a connection whose calls carry the identity of one client. It implements route.Identity, and
// kvstore.TokenSource if the client has sent a password.
type caller struct {
	conn    grpc.ClientConnInterface
	address string

	certificate string // common name of the verified client certificate
	token       string

	logins         *logins // nil unless the client has sent a password
	user, password string
	digest         string // HMAC of user and password; the key in logins
}

func callerOf(r *http.Request, conn grpc.ClientConnInterface, logins *logins) *caller {
	c := &caller{conn: conn}
	c.address, _, _ = net.SplitHostPort(r.RemoteAddr) // empty for a Unix socket
	if user, password, ok := r.BasicAuth(); ok {
		c.logins, c.user, c.password, c.digest = logins, user, password, logins.digest(user, password)
		if _, cached := logins.get(c.digest); !logins.guesses.admit(sourceOf(user, c.address), c.digest, cached) {
			c.digest = rand.Text() // matches no cached token or permission
		}
		return c
	}
	c.token = r.Header.Get("Authorization")
	if c.token == "" {
		c.token = r.Header.Get("X-Consul-Token") // clients of Consul's routes know no other header
	}
	if c.token == "" && !strings.HasPrefix(r.URL.Path, kvstore.Prefix) {
		c.token = r.URL.Query().Get("token") // older Consul clients use this parameter
	}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		c.certificate = r.TLS.VerifiedChains[0][0].Subject.CommonName
	}
	return c
}

// WithToken returns a connection whose calls carry a token.
func WithToken(conn grpc.ClientConnInterface, token string) grpc.ClientConnInterface {
	return &caller{conn: conn, token: token}
}

// Identifier returns a function that does for a gRPC call what the router does for an HTTP request: it returns the services behind conn
// with the call's credentials, and route.Request.Caller. conn is as for Router.Conn.
func Identifier(conn grpc.ClientConnInterface) func(context.Context) (kvstore.Store, string) {
	return func(ctx context.Context) (kvstore.Store, string) {
		token, found := rpc.Header(ctx, "token")
		if !found {
			token, _ = rpc.Header(ctx, "authorization")
		}
		c := &caller{conn: conn, token: token, address: rpc.ClientHost(ctx), certificate: rpc.CertificateName(ctx)}
		return kvstore.NewStore(c), c.key()
	}
}

func (c *caller) key() string {
	if c.logins != nil {
		return "p" + c.digest
	}
	return strconv.Itoa(len(c.token)) + ":" + c.token + c.certificate
}

func (c *caller) User() string {
	if c.token == "" {
		return cmp.Or(c.user, c.certificate)
	}
	return extension.ClaimedUser(c.token)
}

// claimedUser returns kvstore.Store.User. A token that does not name its user counts as a user of its own.
func (c *caller) claimedUser() string { return cmp.Or(c.User(), c.token) }

func (c *caller) Attach(ctx context.Context, token string) context.Context {
	pairs := []string{rpc.ForwardedFor, c.address, rpc.ForwardedCertificate, c.certificate}
	if token != "" {
		pairs = append(pairs, "authorization", token)
	}
	return metadata.AppendToOutgoingContext(ctx, pairs...)
}

// Current returns the token for a call. It logs in if the client has sent a password that has no token yet.
func (c *caller) Current(ctx context.Context) (string, error) {
	if c.logins == nil {
		return c.token, nil
	}
	if token, ok := c.logins.get(c.digest); ok {
		return token, nil
	}
	token, err := c.login(ctx, c.user, c.password)
	if kvstore.Is(err, rpctypes.ErrAuthNotEnabled) {
		err = nil
	}
	if err != nil {
		return "", err
	}
	c.logins.set(c.digest, token)
	c.logins.guesses.confirm(sourceOf(c.user, c.address))
	return token, nil
}

func (c *caller) Forget(token string) { c.logins.forget(c.digest, token) }

func (c *caller) login(ctx context.Context, user, password string) (token string, err error) {
	request := &pb.AuthenticateRequest{Name: user, Password: password}
	response, err := pb.NewAuthClient(c.conn).Authenticate(c.Attach(ctx, ""), request)
	return response.GetToken(), err
}

// onlyRole returns the role to which the caller's permissions are granted, or "" if that is unknown. The name of the user
// is known only if it has sent a password.
func (c *caller) onlyRole(ctx context.Context) string {
	if c.user == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second) // a proxy also denies requests during an outage
	defer cancel()
	user, _ := pb.NewAuthClient(c).UserGet(ctx, &pb.AuthUserGetRequest{Name: c.user})
	return permission.OnlyRole(user.GetRoles())
}

func (c *caller) Login(ctx context.Context, user, password string) (token string, err error) {
	anonymous := caller{conn: c.conn, address: c.address}
	return anonymous.login(ctx, user, password)
}

func (c *caller) Token(ctx context.Context, accepted func(token string) bool) (string, error) {
	if c.logins == nil {
		return c.token, nil
	}
	token, _ := c.logins.get(c.digest)
	if accepted(token) {
		return token, nil
	}
	c.logins.forget(c.digest, token)
	return c.Current(ctx)
}

func (c *caller) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	if c.logins == nil {
		return c.conn.Invoke(c.Attach(ctx, c.token), method, in, out, o...)
	}
	return kvstore.WithTokens(c.conn, c).Invoke(ctx, method, in, out, o...)
}

func (c *caller) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, o ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if c.logins == nil {
		return c.conn.NewStream(c.Attach(ctx, c.token), desc, method, o...)
	}
	return kvstore.WithTokens(c.conn, c).NewStream(ctx, desc, method, o...)
}

// logins caches the tokens of passwords, so that a client that sends its password with each heartbeat logs in
// once. The store invalidates a token when its password changes.
type logins struct {
	secret  string
	guesses guesses

	mu     sync.Mutex
	tokens map[string]string // by digest; "" while authentication is disabled
}

const loginsMax = 10_000

func newLogins() *logins { return &logins{secret: rand.Text(), tokens: map[string]string{}} }

// digest returns a key for a password from which it cannot be recovered. The user of Basic authentication
// contains no colon.
func (l *logins) digest(user, password string) string {
	mac := hmac.New(sha256.New, []byte(l.secret))
	mac.Write([]byte(user + ":" + password))
	return string(mac.Sum(nil))
}

func (l *logins) get(digest string) (token string, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	token, ok = l.tokens[digest]
	return token, ok
}

func (l *logins) set(digest, token string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.tokens) >= loginsMax {
		clear(l.tokens)
	}
	l.tokens[digest] = token
}

// forget removes a rejected token, unless another call has already replaced it.
func (l *logins) forget(digest, token string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tokens[digest] == token {
		delete(l.tokens, digest)
	}
}
