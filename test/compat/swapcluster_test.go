//go:build process

package compat

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/linear"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
	builds "github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// swapCluster is a cluster with TLS on all ports, whose members run either etcd or kvorum with the same flags.
type swapCluster struct {
	t            *testing.T
	etcd, kvorum string // programs
	ca           *authority.Authority
	members      []*swapMember
	flags        []string // of all members
}

type swapMember struct {
	*launch.Child
	program                string // the one that was started last
	name, dir              string
	clients, peers, probes string // URLs
	flags                  []string
}

// forEachEtcd runs a test with the oldest or the newest supported version of etcd, or with both in an exhaustive run.
func forEachEtcd(t *testing.T, test func(t *testing.T, etcd string)) {
	forEachVersion(t, 1, []string{"3.4", "3.7"}, test)
}

// forEachRelease runs a test with two releases of etcd from 3.4 to 3.7, or with all in an exhaustive run. It is for tests of
// what differs between them: the files, the rules of the log, and watches.
func forEachRelease(t *testing.T, test func(t *testing.T, etcd string)) {
	forEachVersion(t, 2, append([]string{"3.4", "3.7"}, builds.EarlierEtcds...), test)
}

// forEachVersion runs a test with a sample of n versions, and with the servers of -etcds.
func forEachVersion(t *testing.T, n int, versions []string, test func(t *testing.T, etcd string)) {
	for _, version := range testenv.Sample(t, n, versions) {
		t.Run(version, func(t *testing.T) {
			switch version {
			case "3.4":
				test(t, etcd34(t))
			case "3.7":
				test(t, etcd37(t))
			default:
				testenv.Campaign(t)
				test(t, builds.EarlierEtcd(t, version))
			}
		})
	}
	for _, binary := range filepath.SplitList(*etcdsFlag) {
		t.Run(filepath.Base(binary), func(t *testing.T) { test(t, binary) })
	}
}

// hasUncertainRules reports whether the patch releases of a version differ in which requests they refuse. An import then
// stops at such a request in the log, as docs/decisions/0029-swap.md describes, so random requests must not include one.
func hasUncertainRules(version string) bool { return version >= "3.5" && version < "3.7" }

// newSwapCluster returns a cluster whose members have not started.
func newSwapCluster(t *testing.T, etcd string, size int, flags ...string) *swapCluster {
	c := &swapCluster{t: t, etcd: etcd, kvorum: process.Binary(t), ca: authority.New(t, "etcd")}
	cert, key := c.ca.Issue("root").Files(t) // a member that ended TLS connections would make every client root
	c.flags = append([]string{
		"--cert-file=" + cert, "--key-file=" + key, "--trusted-ca-file=" + c.ca.File(), "--client-cert-auth",
		"--peer-cert-file=" + cert, "--peer-key-file=" + key, "--peer-trusted-ca-file=" + c.ca.File(),
		"--peer-client-cert-auth", "--bcrypt-cost=4", "--quota-backend-bytes=8589934592",
	}, flags...)
	for range size {
		c.addMember()
	}
	for _, m := range c.members {
		m.flags = []string{c.initialCluster()}
	}
	return c
}

func (c *swapCluster) addMember() *swapMember {
	m := &swapMember{
		name: fmt.Sprint("m", len(c.members)+1), dir: filepath.Join(c.t.TempDir(), "data"),
		clients: "https://" + port.Free(c.t), peers: "https://" + port.Free(c.t), probes: "http://" + port.Free(c.t),
	}
	c.members = append(c.members, m)
	return m
}

func (m *swapMember) identity() harness.Member {
	return harness.Member{Name: m.name, DataDir: m.dir, ClientURL: m.clients, PeerURL: m.peers, AdvertisedPeerURL: m.peers}
}

// initialCluster returns the flag --initial-cluster with all members.
func (c *swapCluster) initialCluster() string {
	return harness.InitialCluster(c.members, (*swapMember).identity)
}

// start starts a program as a member, after it has stopped the one that runs.
func (c *swapCluster) start(m *swapMember, program string, flags ...string) {
	if m.Child != nil {
		m.Stop()
	}
	m.program = program
	m.Child = launch.Start(c.t, &exec.Cmd{Path: program, Args: slices.Concat([]string{"etcd"}, c.flagsOf(m), flags)})
}

// check runs "kvorum import --check" with the flags of a member.
func (c *swapCluster) check(m *swapMember, flags ...string) (string, error) {
	return c.command(slices.Concat([]string{"import", "--check", m.dir, "--"}, c.flagsOf(m), flags)...)
}

func (c *swapCluster) command(args ...string) (string, error) {
	out, err := (&exec.Cmd{Path: c.kvorum, Args: append([]string{"kvorum"}, args...)}).CombinedOutput()
	return string(out), err
}

func (c *swapCluster) status(m *swapMember) (r *clientv3.StatusResponse) {
	c.t.Helper()
	client := c.connect("root", m)
	wait.For(c.t, "the status of "+m.name, func() bool {
		r, _ = client.Status(c.t.Context(), m.clients)
		return r != nil
	})
	return r
}

func (c *swapCluster) flagsOf(m *swapMember) []string {
	return slices.Concat(m.identity().Flags("--listen-metrics-urls="+m.probes), c.flags, m.flags)
}

// run starts a program as some members, and waits until they are healthy.
func (c *swapCluster) run(program string, members ...*swapMember) {
	c.t.Helper()
	for _, m := range members {
		c.start(m, program)
	}
	c.awaitHealthy(members...)
}

func (c *swapCluster) awaitHealthy(members ...*swapMember) {
	c.t.Helper()
	probe := http.Client{Timeout: time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	for _, m := range members {
		wait.For(c.t, m.name+" to be healthy", func() bool {
			if !m.Running() {
				c.t.Fatalf("%s has exited", m.name)
			}
			r, err := probe.Get(m.probes + "/health")
			if err == nil {
				r.Body.Close()
			}
			healthy := err == nil && r.StatusCode == http.StatusOK
			if !healthy {
				time.Sleep(40 * time.Millisecond) // limits the rate, since each probe needs a connection
			}
			return healthy
		})
	}
}

// mustRefuseEtcd checks that etcd does not start on the directory of a member, which it leaves stopped.
func (c *swapCluster) mustRefuseEtcd(m *swapMember) {
	c.t.Helper()
	c.start(m, c.etcd)
	if m.ExitCode(c.t) == 0 || strings.Contains(m.Log.String(), "ready to serve") {
		c.t.Fatalf("etcd has started as %s", m.name)
	}
}

// connect returns a client with the certificate of a user, for some members or else all.
func (c *swapCluster) connect(user string, members ...*swapMember) *clientv3.Client {
	return c.connectWith(clientv3.Config{}, user, members...)
}

func (c *swapCluster) connectWith(o clientv3.Config, user string, members ...*swapMember) *clientv3.Client {
	c.t.Helper()
	if len(members) == 0 {
		members = c.members
	}
	for _, m := range members {
		o.Endpoints = append(o.Endpoints, m.clients)
	}
	o.TLS = &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{c.ca.Issue(user).TLS(c.t)}}
	o.TLS.RootCAs.AppendCertsFromPEM(c.ca.PEM)
	o.Logger = zap.NewNop()
	client, err := clientv3.New(o)
	want(c.t, err)
	c.t.Cleanup(func() { client.Close() })
	return client
}

// enableUsers enables authentication, with a user alice who may use the keys below /app/.
func (c *swapCluster) enableUsers() {
	ctx, root := c.t.Context(), c.connect("root")
	must := func(_ any, err error) { want(c.t, err) }
	must(root.UserAdd(ctx, "root", "secret"))
	must(root.RoleAdd(ctx, "root"))
	must(root.UserGrantRole(ctx, "root", "root"))
	must(root.RoleAdd(ctx, "app"))
	must(root.RoleGrantPermission(ctx, "app", "/app/", "/app0", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(root.UserAdd(ctx, "alice", "secret"))
	must(root.UserGrantRole(ctx, "alice", "app"))
	must(root.AuthEnable(ctx))
}

// identity describes the cluster and its members.
func (c *swapCluster) identity(m *swapMember) string {
	c.t.Helper()
	r, err := c.connect("root", m).MemberList(c.t.Context())
	want(c.t, err)
	var lines []string
	for _, m := range r.Members {
		lines = append(lines, fmt.Sprintf("%x: %x %s %v %v %t", r.Header.ClusterId, m.ID, m.Name, m.PeerURLs, m.ClientURLs, m.IsLearner))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// hash returns the HashKV of a member, once that has reached a revision.
func (c *swapCluster) hash(m *swapMember, revision int64) (hash uint32) {
	c.t.Helper()
	client := c.connect("root", m)
	wait.For(c.t, "the hash of "+m.name, func() bool {
		r, err := client.HashKV(c.t.Context(), m.clients, revision)
		if err == nil {
			hash = r.Hash
		}
		return err == nil
	})
	return hash
}

// swapLoad writes and reads keys as the user alice, and watches them.
type swapLoad struct {
	t       *testing.T
	stop    context.CancelFunc
	clients sync.WaitGroup

	mu       sync.Mutex
	history  []linear.Operation
	events   []*clientv3.Event
	lastAck  time.Time
	pause    time.Duration // the longest time between two acknowledged writes
	revision int64         // of the last acknowledged write
}

func (c *swapCluster) startLoad() *swapLoad {
	l := &swapLoad{t: c.t, lastAck: time.Now()}
	ctx, stop := context.WithCancel(c.t.Context())
	l.stop = stop
	c.t.Cleanup(l.clients.Wait)

	watcher := c.connect("alice")
	start, err := watcher.Get(ctx, "/app/")
	want(c.t, err)
	events := watcher.Watch(c.t.Context(), "/app/key", clientv3.WithPrefix(), clientv3.WithRev(start.Header.Revision+1))
	go func() {
		for r := range events {
			l.mu.Lock()
			l.events = append(l.events, r.Events...)
			l.mu.Unlock()
		}
	}()

	// One client for each member, as with kube-apiserver, and one for all with a password.
	began := time.Now()
	clients := []*clientv3.Client{c.connectWith(clientv3.Config{Username: "alice", Password: "secret"}, "alice")}
	for _, m := range c.members {
		clients = append(clients, c.connect("alice", m))
	}
	for id, client := range clients {
		l.clients.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				o := linear.Operation{Client: id, Kind: linear.Get, Key: fmt.Sprint("/app/key", n/8)}
				if n%2 == 0 {
					o.Kind, o.Value = linear.Put, fmt.Sprint(id, "-", n)
				}
				l.do(ctx, client, o, began)
				time.Sleep(20 * time.Millisecond) // limits the rate
			}
		})
	}
	l.awaitWrites()
	return l
}

func (l *swapLoad) do(ctx context.Context, client *clientv3.Client, o linear.Operation, began time.Time) {
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()
	o.Call, o.Unknown = time.Since(began), true
	if o.Kind == linear.Put {
		if r, err := client.Put(ctx, o.Key, o.Value); err == nil {
			o.Unknown, o.Revision = false, r.Header.Revision
		}
	} else if r, err := client.Get(ctx, o.Key); err == nil {
		o.Unknown, o.Revision = false, r.Header.Revision
		for _, kv := range r.Kvs {
			o.Seen, o.SeenAt = string(kv.Value), kv.ModRevision
		}
	}
	o.Return = time.Since(began)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.history = append(l.history, o)
	if o.Kind == linear.Put && !o.Unknown {
		l.pause, l.lastAck = max(l.pause, time.Since(l.lastAck)), time.Now()
		l.revision = max(l.revision, o.Revision)
	}
}

func (l *swapLoad) acknowledged() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.revision
}

// awaitWrites waits until some more writes have succeeded.
func (l *swapLoad) awaitWrites() {
	l.t.Helper()
	before := l.acknowledged()
	wait.For(l.t, "writes", func() bool { return l.acknowledged() >= before+20 })
}

// check ends the load. The history must be linearizable, and the watcher must have received each revision once.
func (l *swapLoad) check() {
	l.t.Helper()
	l.awaitWrites()
	l.stop()
	l.clients.Wait()
	wait.For(l.t, "the watcher", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.events) > 0 && l.events[len(l.events)-1].Kv.ModRevision >= l.revision
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	want(l.t, linear.Check(l.history, time.Minute))
	want(l.t, linear.Order(l.history))
	first := l.events[0].Kv.ModRevision
	for i, e := range l.events {
		if e.Kv.ModRevision != first+int64(i) {
			l.t.Fatalf("event %d has revision %d, want %d", i, e.Kv.ModRevision, first+int64(i))
		}
	}
	for _, o := range l.history {
		if o.Kind == linear.Put && !o.Unknown && string(l.events[o.Revision-first].Kv.Value) != o.Value {
			l.t.Fatalf("%v is lost: the watcher has received %v", o, l.events[o.Revision-first])
		}
	}
	l.t.Logf("%d operations, %d events; the longest pause in writes was %v", len(l.history), len(l.events),
		l.pause.Round(time.Millisecond))
}
