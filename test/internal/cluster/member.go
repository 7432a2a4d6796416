package cluster

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// A Member is a server with data.
type Member struct {
	Server
	PeerURL string // as advertised
	DataDir string

	identity     harness.Member
	mayBeRemoved atomic.Bool
	mayFail      atomic.Bool
}

// Add adds a member that has not started. Without a flag such as --join, it will bootstrap a cluster of its own.
func (c *Cluster) Add(name string, flags ...string) *Member {
	p, scheme := c.backend.place(), "http://"
	if c.Options.SecurePeers {
		scheme = "https://"
	}
	m := &Member{Server: c.newServer(name, p), PeerURL: scheme + p.advertisedPeer, DataDir: filepath.Join(c.TempDir(), "data")}
	m.identity = harness.Member{Name: name, DataDir: m.DataDir, ClientURL: m.URL, PeerURL: scheme + p.peer, AdvertisedPeerURL: m.PeerURL}
	m.launch = func() run { return c.backend.launchMember(m) }
	if c.CA != nil {
		m.issueCertificate()
		m.Flags = append(m.Flags, "--cert-file="+m.cert, "--key-file="+m.key)
	}
	if c.Options.SecurePeers {
		m.Flags = append(m.Flags, "--peer-cert-file="+m.cert, "--peer-key-file="+m.key,
			"--peer-trusted-ca-file="+c.CAFile, "--peer-client-cert-auth")
	}
	if c.Options.Distant && m.Host != nil {
		m.Host.SetDistance(roundTrip / 4) // it applies at both ends, in each direction
	}
	m.Flags = slices.Concat(m.identity.Flags("--bcrypt-cost=4"), m.Flags, flags)
	c.Members = append(c.Members, m)
	return m
}

// leads reports whether the member considers itself the leader. One that does not respond soon does not lead.
func (m *Member) leads() bool {
	if !m.Running() {
		return false
	}
	ctx, cancel := context.WithTimeout(m.c.t.Context(), 5*time.Second)
	defer cancel()
	return strings.Contains(m.User().SendContext(ctx, "GET /metrics", "").Body, "\netcd_server_is_leader 1\n")
}

// Erase kills the member, and deletes its data.
func (m *Member) Erase() {
	m.c.t.Helper()
	m.Kill()
	Must(m.c.t, os.RemoveAll(m.DataDir))
}

// Restore erases the only member of a cluster, and starts it from a snapshot, after which it reuses revisions. It requires
// processes.
func (m *Member) Restore(snapshot string) {
	m.c.t.Helper()
	m.Erase()
	m.User().Run("snapshot restore", snapshot, "--data-dir="+m.DataDir, "--name="+m.Name, "--bump-revision=0",
		"--initial-cluster="+m.Name+"="+m.PeerURL, "--initial-advertise-peer-urls="+m.PeerURL)
	m.Start()
}

// BootstrapAgain replaces the member with another, empty cluster at its address.
func (m *Member) BootstrapAgain() {
	m.c.t.Helper()
	m.Erase()
	m.Flags = append(m.Flags, "--initial-cluster="+m.Name+"="+m.PeerURL, fmt.Sprint("--initial-cluster-token=again", len(m.Flags)))
	m.Start()
}

// ExpectRemoval allows the member to stop by itself without an error, as it does after its removal.
func (m *Member) ExpectRemoval() { m.mayBeRemoved.Store(true) }

// AwaitRemoval waits until the member has stopped because of its removal. ExpectRemoval must precede the removal.
func (m *Member) AwaitRemoval() {
	m.c.t.Helper()
	m.awaitEnd(false, "stopped: this member was removed from the cluster")
	m.mayBeRemoved.Store(false)
}

// ExpectFailure allows the member to end with an error, until AwaitFailure returns.
func (m *Member) ExpectFailure() { m.mayFail.Store(true) }

// AwaitFailure waits until the member has ended with an error that contains all these words.
func (m *Member) AwaitFailure(words ...string) {
	m.c.t.Helper()
	m.awaitEnd(true, words...)
	m.mayFail.Store(false)
}

// FailsToStart launches the member, which must end with an error that contains all these words.
func (m *Member) FailsToStart(words ...string) {
	m.c.t.Helper()
	m.ExpectFailure()
	m.Launch()
	m.AwaitFailure(words...)
}

func (m *Member) awaitEnd(withError bool, words ...string) {
	m.c.t.Helper()
	wait.For(m.c.t, m.Name+" to end", func() bool { return !m.Running() })
	m.Kill() // on virtual time, that closes its sockets
	if m.run.failed() != withError {
		m.c.t.Fatalf("%s has ended with an error: %t, want %t:\n%s", m.Name, !withError, withError, m.run.log())
	}
	m.AwaitLog(words...)
}

// Status returns the status that the member reports to an anonymous user.
func (m *Member) Status() *pb.StatusResponse {
	m.c.t.Helper()
	conn := m.User().Conn()
	defer conn.Close()
	r, err := pb.NewMaintenanceClient(conn).Status(Within(m.c.t), new(pb.StatusRequest))
	Must(m.c.t, err)
	return r
}

// ID returns the ID of a running member.
func (m *Member) ID() uint64 {
	m.c.t.Helper()
	return m.Status().Header.MemberId
}

// CutOff separates the member from the others until heal is called. Clients still reach it. It requires virtual time.
func (m *Member) CutOff() (heal func()) {
	var ends []func()
	for _, other := range m.c.Others(m) {
		ends = append(ends, m.Host.Separate(other.Host))
	}
	return func() {
		for _, end := range ends {
			end()
		}
	}
}

// RedirectTo sends the new connections of clients to another member, as a changed DNS record does. It replaces an earlier
// redirection, and requires virtual time.
func (m *Member) RedirectTo(other *Member) {
	m.c.Clients.Redirect(map[netip.AddrPort]netip.AddrPort{netip.MustParseAddrPort(m.Addr): netip.MustParseAddrPort(other.Addr)})
}

// AddStandby is Add for a member of another cluster, which follows m1.
func (c *Cluster) AddStandby(name string, flags ...string) *Member {
	return c.Add(name, append(flags, "--follow="+c.Members[0].URL)...)
}

// StartStandby returns a standby that has completed its first copy. On virtual time, a round trip to it takes 100 ms.
func (c *Cluster) StartStandby() *Member {
	c.t.Helper()
	s := c.AddStandby("standby")
	if s.Host != nil {
		s.Host.SetDistance(50 * time.Millisecond)
	}
	s.Start()
	wait.For(c.t, "the first copy", s.AttractsClients)
	return s
}

// AttractsClients reports whether the readiness probe or the gRPC health check passes.
func (m *Member) AttractsClients() bool {
	m.c.t.Helper()
	conn := m.User().Conn()
	defer conn.Close()
	r, err := healthpb.NewHealthClient(conn).Check(Within(m.c.t), new(healthpb.HealthCheckRequest))
	Must(m.c.t, err)
	return m.User().Send("GET /readyz", "").Status == http.StatusOK || r.Status == healthpb.HealthCheckResponse_SERVING
}

// Promote promotes the standby to which the member belongs.
func (m *Member) Promote(force bool) error {
	_, err := followpb.NewFollowClient(m.User().Conn()).Promote(Within(m.c.t), &followpb.PromoteRequest{Force: force})
	return err
}
