package server

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// running is a server of a cluster that makes its own certificates.
type running struct {
	*Server
	t     *testing.T
	stop  context.CancelFunc
	ended chan error
}

func parse(t *testing.T, dir string, flags ...string) *config.Server {
	t.Helper()
	s, _, err := config.Parse(append([]string{
		"--name=" + filepath.Base(dir), "--data-dir=" + dir, "--listen-client-urls=https://127.0.0.1:0", "--advertise-client-urls=https://127.0.0.1:0",
		"--bcrypt-cost=4",
	}, flags...), nil, "kvorum")
	must(t, err)
	return s
}

func run(t *testing.T, dir string, flags ...string) *running {
	t.Helper()
	return start(t, parse(t, dir, flags...))
}

func start(t *testing.T, settings *config.Server) *running {
	t.Helper()
	s, err := Open(t.Context(), Options{Settings: settings})
	must(t, err)
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	r := &running{s, t, cancel, make(chan error, 1)}
	go func() { r.ended <- s.Run(ctx) }()
	t.Cleanup(r.close)
	return r
}

func (r *running) close() {
	if r.stop == nil {
		return
	}
	r.stop()
	if err := <-r.ended; err != nil {
		r.t.Error(err)
	}
	r.stop = nil
}

func (r *running) ca() *certificate.Authority {
	a, err := certificate.OpenAuthority(certificate.Dir(r.dir.Path))
	must(r.t, err)
	return a
}

func (r *running) peerAddress() string { return r.Settings.ListenPeerURLs[0].Host }

// client returns the configuration of a client with the certificate of a user, or without one
// if that is empty.
func (r *running) client(user string) *tls.Config {
	a := r.ca()
	rules := &tls.Config{RootCAs: x509.NewCertPool()}
	rules.RootCAs.AppendCertsFromPEM(a.Certificate())
	if user != "" {
		cert, key, err := a.IssueClient(user, time.Now(), time.Hour)
		must(r.t, err)
		pair, err := tls.X509KeyPair(cert, key)
		must(r.t, err)
		rules.Certificates = []tls.Certificate{pair}
	}
	return rules
}

func (r *running) connect(user string) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: r.Settings.AdvertiseClientURLs.Strings(), TLS: r.client(user), Logger: zap.NewNop()})
	must(r.t, err)
	r.t.Cleanup(func() { c.Close() })
	return c
}

const peerPort = "--listen-peer-urls=https://127.0.0.1:0"

// A member whose disk is full must be able to start: it writes no certificate unless that is due.
func TestOwnCertificates_StayAtARestart(t *testing.T) {
	testenv.Parallel(t)
	dir := filepath.Join(t.TempDir(), "m1")
	first := run(t, dir, peerPort)
	file := first.ca().MemberFile()
	before, err := os.Stat(file)
	must(t, err)
	first.close()
	run(t, dir, "--listen-peer-urls="+first.Settings.ListenPeerURLs.String())
	if after, err := os.Stat(file); err != nil || !os.SameFile(before, after) || !after.ModTime().Equal(before.ModTime()) {
		t.Errorf("the certificate was written again: %v", err)
	}
}

func TestOwnCertificates_JoinWithToken(t *testing.T) {
	testenv.Parallel(t)
	dir := t.TempDir()
	first := run(t, filepath.Join(dir, "m1"), peerPort, "--peer-client-cert-auth", "--audit-log=writes")
	join := "--join=" + first.peerAddress()
	token := func(validity time.Duration) string {
		return "--join-token=" + first.ca().NewJoinToken(time.Now().Add(validity)).String()
	}
	// An earlier attempt to bootstrap a cluster has left a CA.
	_, err := certificate.CreateAuthority(certificate.Dir(filepath.Join(dir, "m2")), time.Now())
	must(t, err)
	second := run(t, filepath.Join(dir, "m2"), peerPort, join, token(time.Minute))
	if string(second.ca().Text()) != string(first.ca().Text()) {
		t.Error("the members have different authorities")
	}

	// The certificate makes a client a user. That of a member does not.
	root, alice := second.connect("root"), second.connect("alice")
	ctx := t.Context()
	wait.For(t, "two voters", func() bool {
		r, err := root.MemberList(ctx)
		return err == nil && len(r.Members) == 2 && !r.Members[0].IsLearner && !r.Members[1].IsLearner
	})
	addUsers(t, root, map[string]string{"root": "root", "alice": "app"}, permission{"app", "a", "", clientv3.PermReadWrite})
	_, err = alice.Put(ctx, "a", "1")
	wantError(t, "alice", err, "")
	_, err = alice.Put(ctx, "b", "1")
	wantError(t, "alice elsewhere", err, denied)
	_, err = first.connect("").Get(ctx, "a")
	wantError(t, "a client without a certificate", err, empty)
	pair, err := tls.LoadX509KeyPair(first.ca().MemberFile(), first.ca().MemberFile())
	must(t, err)
	rules := first.client("")
	rules.Certificates = []tls.Certificate{pair}
	member, err := clientv3.New(clientv3.Config{Endpoints: first.Settings.AdvertiseClientURLs.Strings(), TLS: rules, Logger: zap.NewNop()})
	must(t, err)
	defer member.Close()
	_, err = member.Get(ctx, "a")
	wantError(t, "the certificate of a member", err, empty)

	// A member that restarts needs neither the token nor the first member.
	second.close()
	second = run(t, filepath.Join(dir, "m2"), "--listen-peer-urls="+second.Settings.ListenPeerURLs.String(), join, token(-time.Minute))
	alice = second.connect("alice")
	wait.For(t, "a read through the restarted member", func() bool {
		_, err := alice.Get(ctx, "a")
		return err == nil
	})

	// Other tokens are refused. A new cluster has an authority of its own, although an attempt
	// to join the first one has left that one's.
	other := filepath.Join(t.TempDir(), "other")
	_, err = certificate.StoreAuthority(certificate.Dir(other), first.ca().Text())
	must(t, err)
	foreign := run(t, other, peerPort)

	// A member with data stays in its cluster, and the log says so.
	var log bytes.Buffer
	id, err := bootstrap.ReadIdentity(other)
	must(t, err)
	_, err = openIssuer(ctx, parse(t, other, peerPort, join, token(time.Minute)), id, nil, slog.New(slog.NewTextHandler(&log, nil)))
	must(t, err)
	if !strings.Contains(log.String(), "does not join, because it has data of another cluster") {
		t.Errorf("the log of a member with data of another cluster: %s", &log)
	}

	for name, test := range map[string]struct{ token, want string }{
		"expired":         {token(-time.Second), "expired"},
		"of another":      {"--join-token=" + foreign.ca().NewJoinToken(time.Now().Add(time.Hour)).String(), "does not belong to the cluster of the join token"},
		"not a token":     {"--join-token=secret", "not a join token"},
		"no member named": {token(time.Minute), "requires --join"},
		"missing":         {"--join-token=", "requires --join-token"},
	} {
		flags := []string{peerPort, test.token, join}
		if name == "no member named" {
			flags = flags[:2]
		}
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		log := &logTrigger{text: test.want, action: cancel}
		_, err := Open(ctx, Options{Settings: parse(t, filepath.Join(t.TempDir(), "m3"), flags...), Logger: slog.New(slog.NewTextHandler(log, nil))})
		if err == nil || !strings.Contains(err.Error(), test.want) && context.Cause(ctx) != context.Canceled {
			t.Errorf("a token that is %s: %v, want %q", name, err, test.want)
		}
		cancel()
	}

	// The authority permits everything, so the audit log says which machines have it.
	first.close()
	records := auditLines(t, filepath.Join(dir, "m1", "audit.log"))
	for _, result := range []string{"OK", "PermissionDenied"} {
		if want := `{"by":"member","from":"127.0.0.1","call":"POST /authority","result":"` + result + `"}`; !slices.Contains(records, want) {
			t.Errorf("missing: %s in\n%s", want, strings.Join(records, "\n"))
		}
	}
}

// Only members may use the peer port: not clients of the cluster, not other clusters, and not
// members that were removed.
func TestOwnCertificates_PeerPort(t *testing.T) {
	testenv.Parallel(t)
	dir := t.TempDir()
	first := run(t, filepath.Join(dir, "m1"), peerPort)
	id := first.dir.Identity
	memberPair := func(a *certificate.Authority, id uint64) tls.Certificate {
		t.Helper()
		copied, err := certificate.StoreAuthority(t.TempDir(), a.Text())
		must(t, err)
		must(t, copied.RenewMember(certificate.Member{ID: id}, time.Now()))
		pair, err := tls.LoadX509KeyPair(copied.MemberFile(), copied.MemberFile())
		must(t, err)
		return pair
	}
	foreign, err := certificate.CreateAuthority(t.TempDir(), time.Now())
	must(t, err)
	root := first.connect("")
	former, err := root.MemberAddAsLearner(t.Context(), []string{"https://127.0.0.1:1"})
	must(t, err)
	_, err = root.MemberRemove(t.Context(), former.Member.ID)
	must(t, err)

	for name, test := range map[string]struct {
		cert []tls.Certificate
		id   uint64 // in the hello
		want string
		http int // status of a request for the members, or 0 if there is no response
	}{
		"no certificate":          {nil, id.Member + 1, "it has no certificate of this cluster", http.StatusForbidden},
		"a client's certificate":  {first.client("root").Certificates, id.Member + 1, "bad certificate", 0},
		"that of another cluster": {[]tls.Certificate{memberPair(foreign, 7)}, 7, "certificate", 0},
		"that of another member":  {[]tls.Certificate{memberPair(first.ca(), 7)}, 8, "its certificate names another member", http.StatusOK},
		"that of a former member": {[]tls.Certificate{memberPair(first.ca(), former.Member.ID)}, former.Member.ID, "has been removed", http.StatusForbidden},
	} {
		rules := first.client("")
		rules.ServerName, rules.Certificates = certificate.MemberName, test.cert
		ended := make(chan error, 1)
		peers, err := peer.New(peer.Options{
			Cluster: id.Cluster, ID: test.id, Deliver: func(*pb.Message) {},
			Dial: func(ctx context.Context, _ string) (net.Conn, error) {
				return (&tls.Dialer{Config: rules}).DialContext(ctx, "tcp", first.peerAddress())
			},
		})
		must(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		go func() { ended <- peers.Run(ctx, listener) }()
		peers.SetMembership(peer.Membership{Index: 1, Members: []peer.Member{{ID: id.Member, URLs: []string{"https://" + first.peerAddress()}}}})
		wait.For(t, "an answer to "+name, func() bool {
			s := peers.Status()
			return len(s) == 1 && (s[0].Err != nil || !s[0].Active.IsZero())
		})
		s := peers.Status()[0]
		if s.Err == nil || !strings.Contains(s.Err.Error(), test.want) {
			t.Errorf("%s: %v, want %q", name, s.Err, test.want)
		}
		cancel()
		must(t, <-ended)

		web := &http.Client{Transport: &http.Transport{TLSClientConfig: rules}}
		status := 0
		if r, err := web.Get("https://" + first.peerAddress() + "/members"); err == nil {
			status = r.StatusCode
			r.Body.Close()
		}
		if status != test.http {
			t.Errorf("%s: a request for the members has status %d, want %d", name, status, test.http)
		}
		web.CloseIdleConnections()
	}
}

// Settings that restrict who may connect require a certificate, as with other certificates.
func TestOwnCertificates_RestrictedClients(t *testing.T) {
	testenv.Parallel(t)
	ca := authority.New(t, "ca")
	for name, test := range map[string]struct {
		flag    string
		refused []string // users, and "" for a client without a certificate
	}{
		"common name": {"--client-cert-allowed-cn=alice", []string{"", "bob"}},
		"host name":   {"--client-cert-allowed-hostname=app", []string{"", "alice"}},
		"authority":   {"--trusted-ca-file=" + ca.File(), []string{"", "alice"}},
	} {
		t.Run(name, func(t *testing.T) {
			server := run(t, filepath.Join(t.TempDir(), "m1"), peerPort, test.flag)
			status := func(user string) (int, error) {
				web := &http.Client{Transport: &http.Transport{TLSClientConfig: server.client(user), DisableKeepAlives: true}}
				r, err := web.Get(server.Settings.AdvertiseClientURLs[0].String() + "/version")
				if err != nil {
					return 0, err
				}
				return r.StatusCode, r.Body.Close()
			}
			for _, user := range test.refused {
				if code, err := status(user); err == nil {
					t.Errorf("user %q: status %d", user, code)
				}
			}
			if name == "common name" {
				if code, err := status("alice"); code != http.StatusOK {
					t.Errorf("alice: %d, %v", code, err)
				}
			}
		})
	}
}

// A member that was bootstrapped before members used TLS by default goes on without.
func TestOwnCertificates_OldData(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "m1")
	clients := []string{"--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0"}
	old := run(t, dir, append(clients, "--listen-peer-urls=http://127.0.0.1:0")...)
	old.close()

	settings := parse(t, dir, clients...)
	for i := range settings.ListenPeerURLs {
		settings.ListenPeerURLs[i].Host = "127.0.0.1:0" // instead of the default port
	}
	s, err := Open(t.Context(), Options{Settings: settings, Logger: slog.New(slog.NewTextHandler(os.Stderr, nil))})
	must(t, err)
	defer s.close()
	if got := s.Settings.ListenPeerURLs[0].Scheme; got != "http" {
		t.Errorf("the peer port uses %s", got)
	}
	if _, err := os.Stat(certificate.Dir(dir)); err == nil {
		t.Error("it has made certificates that nothing uses")
	}
}

// Clients may reach members by the name of a service.
func TestOwnCertificates_HostWhitelist(t *testing.T) {
	var a issuer
	a.describe(parse(t, t.TempDir(), "--host-whitelist=*,store.shop.svc"), 0)
	if hosts := a.member.Load().Hosts; !slices.Contains(hosts, "store.shop.svc") || slices.Contains(hosts, "*") {
		t.Errorf("the certificate is for %q", hosts)
	}
}

// A member that has lost its certificates must not go on without TLS.
func TestOwnCertificates_Lost(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "m1")
	run(t, dir, peerPort).close()
	must(t, os.RemoveAll(certificate.Dir(dir)))
	settings := parse(t, dir)
	for i := range settings.ListenPeerURLs {
		settings.ListenPeerURLs[i].Host = "127.0.0.1:0" // instead of the default port
	}
	s, err := Open(t.Context(), Options{Settings: settings, Logger: slog.New(slog.NewTextHandler(os.Stderr, nil))})
	if err == nil {
		s.close()
	}
	if err == nil || !strings.Contains(err.Error(), "restore the file from a copy or another member") {
		t.Errorf("it starts without: %v", err)
	}
}
