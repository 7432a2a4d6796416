package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

const denied, empty, invalid = "etcdserver: permission denied", "etcdserver: user name is empty", "etcdserver: invalid auth token"

// wantError expects an error that ends with a text, or none if that is empty.
func wantError(t *testing.T, what string, err error, text string) {
	t.Helper()
	if text == "" && err != nil || text != "" && (err == nil || !strings.HasSuffix(err.Error(), text)) {
		t.Errorf("%s: %v, want %q", what, err, text)
	}
}

// A client is the user whose name is in its certificate, through the JSON gateway too. No
// header makes it another one, and no client is the server, whose certificate names a user.
func TestAuth_Certificates(t *testing.T) {
	testenv.Parallel(t)
	ca := authority.New(t, "ca")
	cert, key := ca.Issue("root").Files(t)
	address := startServer(t, "https", "--cert-file="+cert, "--key-file="+key, "--trusted-ca-file="+ca.File(), "--client-cert-auth")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.PEM)
	config := func(name string) *tls.Config {
		return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{ca.Issue(name).TLS(t)}}
	}
	client := func(name string) *clientv3.Client {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{"https://" + address}, TLS: config(name), Logger: zap.NewNop()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	root := client("root")
	readA := permission{"reader", "a", "", clientv3.PermRead}
	addUsers(t, root, map[string]string{"root": "root", "alice": "reader"}, readA)

	post := func(name, key, header string, http2 bool) string {
		t.Helper()
		transport := &http.Transport{TLSClientConfig: config(name), ForceAttemptHTTP2: http2}
		defer transport.CloseIdleConnections()
		body := `{"key":"` + base64.StdEncoding.EncodeToString([]byte(key)) + `"}`
		q, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+address+"/v3/kv/range", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		if header != "" {
			q.Header.Set(header, base64.StdEncoding.EncodeToString([]byte("root")))
		}
		r, err := (&http.Client{Transport: transport}).Do(q)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		text, err := io.ReadAll(r.Body)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	const forwarded = "forwarded-certificate-bin"
	for _, tt := range []struct{ name, key, want string }{
		{"root", "b", ""}, {"alice", "a", ""}, {"alice", "b", denied}, {"eve", "a", denied}, {"", "a", empty},
	} {
		c := client(tt.name)
		_, err := c.Get(t.Context(), tt.key)
		wantError(t, tt.name+" gets "+tt.key, err, tt.want)
		_, err = c.Get(metadata.AppendToOutgoingContext(t.Context(), forwarded, "root"), tt.key)
		wantError(t, tt.name+" gets "+tt.key+" with a header", err, tt.want)
		for _, header := range []string{"", "Grpc-Metadata-" + forwarded, forwarded} {
			for _, http2 := range []bool{false, true} {
				if got := post(tt.name, tt.key, header, http2); tt.want == "" != strings.Contains(got, `"revision"`) || !strings.Contains(got, tt.want) {
					t.Errorf("%s gets %s by HTTP (2: %v) with header %q: %s", tt.name, tt.key, http2, header, got)
				}
			}
		}
	}
}

type permission struct {
	role, key, end string
	kind           authpb.Permission_Type
}

// addUsers adds users with one role each, and enables authentication.
func addUsers(t testing.TB, c *clientv3.Client, users map[string]string, granted ...permission) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	added := map[string]bool{}
	for _, p := range granted {
		if !added[p.role] {
			_, err := c.RoleAdd(ctx, p.role)
			must(err)
			added[p.role] = true
		}
		_, err := c.RoleGrantPermission(ctx, p.role, p.key, p.end, clientv3.PermissionType(p.kind))
		must(err)
	}
	for user, role := range users {
		_, err := c.UserAdd(ctx, user, user)
		must(err)
		_, err = c.UserGrantRole(ctx, user, role)
		must(err)
	}
	_, err := c.AuthEnable(ctx)
	must(err)
}

// Tokens of a server that only verifies them come from elsewhere. The server's own tasks need
// none.
func TestAuth_ForeignTokens(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	address := startServer(t, "http", "--auth-token=jwt,sign-method=HS256,priv-key="+secret)
	// By default, the client sends a rejected token a hundred times, which takes seconds.
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, MaxUnaryRetries: 3, Logger: zap.NewNop()})
	must(t, err)
	defer c.Close()
	addUsers(t, c, map[string]string{"root": "root", "alice": "reader"}, permission{"reader", "a", "", clientv3.PermRead})
	as := func(user string, revision uint64, ttl time.Duration) context.Context {
		t.Helper()
		token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{
			"username": user, "revision": revision, "exp": time.Now().Add(ttl).Unix(),
		}).SignedString([]byte("secret"))
		if err != nil {
			t.Fatal(err)
		}
		return metadata.AppendToOutgoingContext(t.Context(), "token", token)
	}
	get := func(ctx context.Context, key string) error { _, err := c.Get(ctx, key); return err }
	root := as("root", 100, time.Hour)
	wantError(t, "root", get(root, "b"), "")
	wantError(t, "alice", get(as("alice", 100, time.Hour), "b"), denied)
	wantError(t, "a token of the past", get(as("alice", 1, time.Hour), "a"), "etcdserver: revision of auth store is old")
	wantError(t, "no user, like the members' own commands", get(as("", 1, time.Hour), "b"), invalid)
	_, err = c.Put(as("", 1, time.Hour), "b", "")
	wantError(t, "a put without a user", err, invalid)

	// A stream that was opened with a valid token outlives it.
	soon := as("alice", 100, 2*time.Second)
	watch := c.Watch(soon, "a", clientv3.WithCreatedNotify())
	<-watch
	wait.For(t, "the end of the token", func() bool { return get(soon, "a") != nil })
	if _, err := c.UserAdd(root, "other", "password"); err != nil { // all watches are checked
		t.Fatal(err)
	}
	putExpiring(root, t, c, "a")
	for _, want := range []string{"PUT", "DELETE"} { // by the user, and by the end of the lease
		if r := <-watch; len(r.Events) != 1 || r.Events[0].Type.String() != want {
			t.Errorf("%+v, %v; want %s", r, r.Err(), want)
		}
	}
	if _, err := c.UserDelete(root, "alice"); err != nil {
		t.Fatal(err)
	}
	if r, open := <-watch; open && r.Err() == nil {
		t.Errorf("the watch of a deleted user goes on: %+v", r)
	}
}
