package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/memnet"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// Options describe a cluster, and how the application reaches it. The zero value is one member without TLS.
type Options struct {
	Members int      // default 1
	Flags   []string // of each initial member

	Proxy   bool // the application uses a proxy
	Distant bool // a round trip between members takes 60 ms

	// Namespace is that of the proxy. With Secure, the application may use all of it instead of Grants, and has a quota of leases.
	Namespace string

	// Secure enables TLS and authentication. The application is the user "app", who has only Grants.
	Secure bool
	Grants []string // as for EnableUsers

	// The remaining options require processes.

	LastRelease  int  // so many of the members, counted from the last one, run the last release until Upgrade is called
	Etcd         bool // the members run etcd, which has /api/v1 only behind a proxy
	DNS          bool // members and proxies serve DNS; see User.DNS
	Unprivileged bool // servers and the application's commands run under two accounts other than root

	LastReleaseClients bool // commands run the last release, as does each proxy until Upgrade is called
	SecurePeers        bool // with Secure: members use TLS with each other, and require client certificates
}

// roundTrip is the distance between the members of a distant cluster.
const roundTrip = 60 * time.Millisecond

// LeaseQuota limits the application of a secure cluster with a namespace.
const LeaseQuota = 20

// timeout bounds each wait. It is generous, for a busy machine.
const timeout = 2 * time.Minute

// A Cluster is the servers of a test, and the network of their clients.
type Cluster struct {
	Options Options
	Members []*Member // the initial ones, named m1, m2 and so on, followed by those of Add
	Proxy   *Proxy    // nil without Options.Proxy
	HTTP    *http.Client

	// Only with Options.Secure: the CA of all servers, and a file with its certificate.
	CA     *authority.Authority
	CAFile string

	// Only on virtual time: the host of all clients and commands, and their sockets.
	Clients *memnet.Host
	Sockets *memnet.Process

	t       testing.TB
	backend backend

	admin string           // root, once authentication is enabled
	store *clientv3.Client // see Store
}

// A backend runs servers and commands.
type backend interface {
	// place returns the addresses of a new server.
	place() place
	tempDir() string
	dial(ctx context.Context, network, address string) (net.Conn, error)

	// These return before the server serves.
	launchMember(*Member) run
	launchProxy(*Proxy) run

	// launchCommand starts the client under the name args[0]. stdout and stderr may be the same writer.
	launchCommand(u User, args []string, stdout, stderr io.Writer) *Command
}

// A place is where a server runs. Its addresses have the form HOST:PORT.
type place struct {
	host                         *memnet.Host // nil for a process
	client, peer, advertisedPeer string
}

// bootstrap starts the initial members and the proxy.
func (c *Cluster) bootstrap() {
	c.t.Helper()
	if c.Options.Secure {
		c.CA = authority.New(c.t, "ca")
		c.CAFile = WriteFile(c.t, c.TempDir(), "ca.pem", string(c.CA.PEM))
		c.HTTP.Transport.(*http.Transport).TLSClientConfig = c.TLS()
	}
	for i := range c.size() {
		m := c.Add(fmt.Sprint("m", i+1), c.Options.Flags...)
		m.runsLastRelease = i >= c.size()-c.Options.LastRelease
	}
	initialCluster := harness.InitialCluster(c.Members, func(m *Member) harness.Member { return m.identity })
	for _, m := range c.Members {
		m.Flags = append(m.Flags, initialCluster)
	}
	c.StartAll()
	if !c.Options.Etcd {
		c.AwaitFormat()
	}
	switch {
	case c.Options.Secure && c.Options.Namespace != "":
		c.EnableUsers(map[string][]string{Application: {"readwrite --prefix " + c.Options.Namespace}})
		c.Admin().Run(fmt.Sprint("quota set --for-user ", Application, " --leases ", LeaseQuota))
	case c.Options.Secure:
		c.EnableUsers(map[string][]string{Application: c.Options.Grants})
	}
	if c.Options.Proxy {
		c.Proxy = c.StartProxy(c.Options.Namespace)
	}
}

func (c *Cluster) size() int { return cmp.Or(c.Options.Members, 1) }

// StartAll starts the members that are not running, and waits until all serve. None serves before a quorum runs.
func (c *Cluster) StartAll() {
	c.t.Helper()
	for _, m := range c.Members {
		if !m.Running() {
			m.Launch()
		}
	}
	for _, m := range c.Members {
		m.AwaitReady()
	}
}

// AwaitFormat waits until a cluster with empty disks has raised its data format and confirmed its history ID. Until then, it
// reports no position for request IDs. A test needs this only after it has erased the members.
func (c *Cluster) AwaitFormat() {
	c.t.Helper()
	wait.For(c.t, "the data format", func() bool {
		return slices.ContainsFunc(c.Members, func(m *Member) bool { return strings.Contains(m.run.log(), "committed the history ID") })
	})
}

// Leader waits until a running member considers itself the leader, and returns it. Members of Add count too.
func (c *Cluster) Leader() *Member {
	c.t.Helper()
	return harness.AwaitLeader(c.t, c.Members, (*Member).leads)
}

// AwaitEqual waits until all running members have the same revision and keys, and requires that none has an alarm. It uses no login.
func (c *Cluster) AwaitEqual() {
	c.t.Helper()
	var running []pb.MaintenanceClient
	for _, m := range c.Members {
		if m.Running() {
			conn := m.User().Conn()
			defer conn.Close()
			running = append(running, pb.NewMaintenanceClient(conn))
		}
	}
	ctx := Within(c.t)
	wait.For(c.t, "equal members", func() bool {
		states := map[string]bool{}
		for _, m := range running {
			r, err := m.HashKV(ctx, new(pb.HashKVRequest))
			Must(c.t, err)
			states[fmt.Sprint(r.Header.Revision, r.Hash)] = true
		}
		return len(states) == 1
	})
	if r, err := running[0].Alarm(ctx, new(pb.AlarmRequest)); err != nil || len(r.Alarms) > 0 {
		c.t.Errorf("alarms: %v, %v", r, err)
	}
}

// RestartLeader stops the leader in order, and starts it again. If it has run the last release, it still does.
func (c *Cluster) RestartLeader() {
	c.t.Helper()
	leader := c.Leader()
	leader.Stop()
	leader.Start()
}

// Others returns all members but one.
func (c *Cluster) Others(m *Member) []*Member { return harness.Others(c.Members, m) }

// URLs returns the client URLs of the initial members.
func (c *Cluster) URLs() (all []string) {
	for _, m := range c.Members[:c.size()] {
		all = append(all, m.URL)
	}
	return all
}

// Total returns the sum of Member.Metric over all members. One of them must have the metric.
func (c *Cluster) Total(prefix string) (sum float64) {
	c.t.Helper()
	exists := false
	for _, m := range c.Members {
		n, found := m.Metric(prefix)
		sum, exists = sum+n, exists || found
	}
	if !exists {
		c.t.Errorf("no member has the metric %s", prefix)
	}
	return sum
}

// Application is the name of the limited user of a secure cluster.
const Application = "app"

// User returns the application, as the options describe it.
func (c *Cluster) User() User {
	u := c.Admin().As("")
	if c.Proxy != nil {
		u = c.Proxy.User()
	}
	if c.Options.Secure {
		u.Name = Application
	}
	if c.Options.Unprivileged {
		u.Account = Nobody
	}
	return u
}

// Admin returns a user of all initial members who may do everything: root, once authentication is enabled.
func (c *Cluster) Admin() User {
	u := c.Members[0].User().As(c.admin)
	u.Endpoints = c.URLs()
	return u
}

// Store returns etcd's client for Admin. Repeated calls share a connection.
func (c *Cluster) Store() *clientv3.Client {
	if c.store == nil || c.store.Username != c.admin {
		c.store = c.Admin().Etcd()
	}
	return c.store
}

// EnableUsers enables authentication, with root and further users. Each has a role of its own name with some grants, which
// are arguments of "role grant-permission ROLE", such as "readwrite --queue mail".
func (c *Cluster) EnableUsers(grants map[string][]string) {
	c.t.Helper()
	admin := c.Admin()
	admin.RunAll("user add root:"+Password, "role add root", "user grant-role root root")
	for _, name := range slices.Sorted(maps.Keys(grants)) {
		admin.RunAll("role add "+name, "user add "+name+":"+Password, "user grant-role "+name+" "+name)
		for _, grant := range grants[name] {
			admin.Run("role grant-permission " + name + " " + grant)
		}
	}
	admin.Run("auth enable")
	c.admin = "root"
}

// TempDir returns a new directory that the commands of User can write.
func (c *Cluster) TempDir() string { return c.backend.tempDir() }

// Dial connects from the host of the clients.
func (c *Cluster) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return c.backend.dial(ctx, network, address)
}

// Network returns a context that makes package client, the proxy and the commands connect with Dial.
func (c *Cluster) Network() context.Context {
	if c.Sockets == nil {
		return context.Background()
	}
	return resolve.WithNetwork(context.Background(), c.Dial)
}
