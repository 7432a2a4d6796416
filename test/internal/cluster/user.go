package cluster

import (
	"context"
	"maps"
	"net"
	"net/http"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv/harness"
)

// Password is the password of every user.
const Password = "pw"

// Nobody is the account, other than root, of an unprivileged application.
const Nobody = 65534

// A User is one client of some servers. It is a value: the methods that return a User change a copy.
type User struct {
	Endpoints []string    // URLs; HTTP and Conn use the first one
	Name      string      // empty: no login
	Header    http.Header // of each HTTP request
	Input     string      // the standard input of each command
	Account   uint32      // the user and group ID of each command; 0: the test's own

	LastRelease bool // commands run the last release; only for processes

	t      testing.TB
	c      *Cluster
	server *Server // behind the first endpoint, if known
}

// As returns the user with a name, or an anonymous one.
func (u User) As(name string) User {
	u.Name = name
	return u
}

// At returns the same user with other endpoints.
func (u User) At(urls ...string) User {
	u.Endpoints, u.server = urls, nil
	return u
}

// ViaProxy returns the same user at a new proxy. See Cluster.StartProxy.
func (u User) ViaProxy(namespace string, flags ...string) User {
	u.t.Helper()
	p := u.c.StartProxy(namespace, flags...)
	u.Endpoints, u.server = []string{p.URL}, &p.Server
	return u
}

// With returns the same user with an HTTP header.
func (u User) With(name, value string) User {
	header := http.Header{}
	maps.Copy(header, u.Header)
	header.Set(name, value)
	u.Header = header
	return u
}

// WithInput returns the same user with a standard input.
func (u User) WithInput(text string) User {
	u.Input = text
	return u
}

// In returns the same user for a subtest.
func (u User) In(t testing.TB) User {
	u.t = t
	return u
}

// T returns the test that the user's methods fail.
func (u User) T() testing.TB { return u.t }

// Addr returns the first endpoint as HOST:PORT.
func (u User) Addr() string {
	_, addr, _ := strings.Cut(u.Endpoints[0], "://")
	return addr
}

// DNS returns the address at which the first endpoint serves DNS. It requires Options.DNS.
func (u User) DNS() string { return u.server.dnsAddr() }

// Config returns the configuration of Client.
func (u User) Config() client.Config {
	config := client.Config{Endpoints: u.Endpoints, TLS: u.c.TLS(), Context: u.c.Network()}
	if u.Name != "" {
		config.Username, config.Password = u.Name, Password
	}
	return config
}

// Client returns a new instance of kvorum's Go client.
func (u User) Client() *client.Client {
	u.t.Helper()
	c, err := client.New(u.Config())
	Must(u.t, err)
	u.t.Cleanup(func() { c.Close() })
	return c
}

// Etcd returns a new instance of etcd's Go client.
func (u User) Etcd() *clientv3.Client {
	u.t.Helper()
	config := u.Config()
	config.DialOptions = []grpc.DialOption{u.dialer()}
	return harness.Connect(u.t, config)
}

// Conn returns a new gRPC connection, which neither logs in nor retries. A call waits until it is connected.
func (u User) Conn(options ...grpc.DialOption) *grpc.ClientConn {
	u.t.Helper()
	security := insecure.NewCredentials()
	if u.c.CA != nil {
		security = credentials.NewTLS(u.c.TLS())
	}
	conn, err := grpc.NewClient("passthrough:///"+u.Addr(), append(options, u.dialer(), grpc.WithTransportCredentials(security),
		harness.Redial, grpc.WithDefaultCallOptions(grpc.WaitForReady(true), grpc.MaxCallRecvMsgSize(64<<20)))...)
	Must(u.t, err)
	u.t.Cleanup(func() { conn.Close() })
	return conn
}

func (u User) dialer() grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return u.c.Dial(ctx, "tcp", address) })
}
