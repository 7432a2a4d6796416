package server

import (
	"context"
	"crypto/x509"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// A site is a cluster of two members, each with a configuration file and with certificates of the operator's CA.
type site struct {
	t       *testing.T
	dir     string
	ca      *authority.Authority
	members []*running
	log     *sharedLog
}

type sharedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *sharedLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

// take returns what was logged since the last call.
func (l *sharedLog) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.text.Reset()
	return l.text.String()
}

func newSite(t *testing.T) *site {
	s := &site{t: t, dir: t.TempDir(), ca: authority.New(t, "ca"), log: new(sharedLog)}
	peers := []string{"https://" + port.Free(t), "https://" + port.Free(t)}
	for i, name := range []string{"m1", "m2"} {
		s.write(name+"-ca.crt", s.ca.PEM)
		s.issue(s.ca, name+"-peer")
		s.issue(s.ca, name+"-client")
		must(t, os.Symlink(t.TempDir(), s.path(name+"-backups")))
		s.write(name+".yaml", []byte(strings.NewReplacer("OWN", s.path(name), "NAME", name, "PEER", peers[i]).Replace(`
name: NAME
data-dir: OWN
initial-cluster: m1=`+peers[0]+`,m2=`+peers[1]+`
listen-peer-urls: PEER
listen-client-urls: https://127.0.0.1:0
advertise-client-urls: https://127.0.0.1:0
peer-cert-file: OWN-peer.crt
peer-key-file: OWN-peer.key
peer-trusted-ca-file: OWN-ca.crt
cert-file: OWN-client.crt
key-file: OWN-client.key
trusted-ca-file: OWN-ca.crt
backup-to: OWN-backups/cluster
backup-changes-interval: 0s
`)))
		next := func() (*config.Server, error) {
			settings, _, err := config.Parse([]string{"--config-file", s.path(name + ".yaml")}, nil, "kvorum")
			return settings, err
		}
		settings, err := next()
		must(t, err)
		server, err := Open(t.Context(), Options{Settings: settings, NextSettings: next, Logger: slog.New(slog.NewTextHandler(s.log, nil))})
		must(t, err)
		ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
		r := &running{server, t, cancel, make(chan error, 1)}
		go func() { r.ended <- server.Run(ctx) }()
		t.Cleanup(r.close)
		s.members = append(s.members, r)
	}
	wait.For(t, "both members to have names", func() bool {
		own, others := s.members[1].otherMembers()
		return own.Name != "" && len(others) == 1 && others[0].Name != ""
	})
	return s
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) write(name string, text []byte) {
	must(s.t, os.WriteFile(s.path(name+".new"), text, 0o600))
	must(s.t, os.Rename(s.path(name+".new"), s.path(name)))
}

func (s *site) read(name string) []byte {
	text, err := os.ReadFile(s.path(name))
	must(s.t, err)
	return text
}

func (s *site) issue(ca *authority.Authority, name string, change ...func(*x509.Certificate)) {
	pair := ca.Issue(name, change...)
	s.write(name+".key", pair.Key)
	s.write(name+".crt", pair.Cert)
}

func (s *site) configure(lines string) { s.write("m2.yaml", append(s.read("m2.yaml"), lines...)) }

// findings repeats the checks, and returns the findings about risks, as ID, title and text.
func (s *site) findings() (all []string) {
	var records []health.Record
	for _, m := range s.members {
		for _, c := range m.outlook.checks {
			if r := c.last.Load(); r != nil {
				c.wake <- struct{}{}
				<-r.replaced
			}
		}
		f := m.member.Facts()
		records = append(records, health.Record{ID: m.dir.Identity.Member, Name: m.Settings.Name, Answers: true, Facts: &f})
	}
	var c health.Cluster
	c.SetMembers(records)
	c.Judge(time.Now())
	for _, one := range c.Todo {
		if strings.HasPrefix(one.Text, "The cause: ") {
			all = append(all, one.ID+": "+one.Title+". "+one.Text)
		}
	}
	return all
}

func TestRisks_AreReportedBeforeARestart(t *testing.T) {
	testenv.Parallel(t)
	s := newSite(t)
	usage := func(only x509.ExtKeyUsage) func(*x509.Certificate) {
		return func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{only} }
	}
	withoutAddress := func(c *x509.Certificate) { c.IPAddresses = nil }
	other := authority.New(t, "other")
	for _, tt := range []struct {
		name, finding, cause string
		mistake              func()
	}{
		{"peer without clientAuth", "certificate-rejected", "usage clientAuth", func() { s.issue(s.ca, "m2-peer", usage(x509.ExtKeyUsageServerAuth)) }},
		{"peer without serverAuth", "certificate-rejected", "usage serverAuth", func() { s.issue(s.ca, "m2-peer", usage(x509.ExtKeyUsageClientAuth)) }},
		{"peer without its address", "certificate-rejected", "for 127.0.0.1", func() { s.issue(s.ca, "m2-peer", withoutAddress) }},
		{"peer not valid yet", "certificate-rejected", "not valid before", func() {
			s.issue(s.ca, "m2-peer", func(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Hour / 2) })
		}},
		{"CA that only this member trusts", "certificate-rejected", "handshake with m1", func() {
			s.write("m2-ca.crt", slices.Concat(s.ca.PEM, other.PEM))
			s.issue(other, "m2-peer")
		}},
		{"CA file without the others' CA", "certificate-rejected", "unknown authority", func() { s.write("m2-ca.crt", other.PEM) }},
		{"key of another certificate", "certificate-unusable", "does not match", func() { s.write("m2-peer.key", s.ca.Issue("x").Key) }},
		{"truncated certificate", "certificate-unusable", "m2-client.crt", func() { s.write("m2-client.crt", s.read("m2-client.crt")[:200]) }},
		{"deleted key", "certificate-unusable", "no such file", func() { must(t, os.Remove(s.path("m2-client.key"))) }},
		{"client port without serverAuth", "certificate-rejected", "usage serverAuth", func() { s.issue(s.ca, "m2-client", usage(x509.ExtKeyUsageClientAuth)) }},
		{"client port without its address", "certificate-rejected", "for 127.0.0.1", func() { s.issue(s.ca, "m2-client", withoutAddress) }},
		{"client port with a broken chain", "certificate-rejected", "unknown issuer", func() { s.issue(other, "m2-client") }},
		{"invalid YAML", "configuration-invalid", "m2.yaml", func() { s.configure("\tname: x") }},
		{"invalid value", "configuration-invalid", "max-txn-ops: invalid value: must", func() { s.configure("max-txn-ops: secret") }},
		{"path of a missing certificate", "configuration-invalid", "no such file", func() { s.configure("peer-cert-file: " + s.path("none")) }},
		{"log in a missing directory", "configuration-invalid", "--log-outputs", func() { s.configure("log-outputs: [" + s.path("none/log") + "]") }},
		{"another log directory", "configuration-invalid", "remove --wal-dir", func() { s.configure("wal-dir: " + s.path("wal")) }},
		{"port of another member", "configuration-invalid", "is in use", func() {
			s.configure("listen-metrics-urls: http://" + s.members[0].Settings.ListenPeerURLs[0].Host)
		}},
		{"own port twice", "configuration-invalid", "also an address", func() {
			s.configure("listen-metrics-urls: http://" + s.members[1].Settings.ListenPeerURLs[0].Host)
		}},
		{"endpoint without a scheme", "configuration-invalid", "must be a URL", func() { s.configure("backup-to: s3://b/p?endpoint=127.0.0.1:1") }},
		{"keys of two kinds", "configuration-harmful", "every backup", func() { s.configure("backup-recipients: " + mixedRecipients(t)) }},
		{"another role", "configuration-invalid", "replica", func() { s.configure("replica: true") }},
		{"another data directory", "configuration-harmful", "instead of", func() { s.configure("data-dir: " + s.path("empty")) }},
		{"a misspelt name", "configuration-misspelt", "nearly matches log-level", func() { s.configure("log-levl: debug") }},
		{"force-new-cluster", "configuration-harmful", "all other members", func() { s.configure("force-new-cluster: true") }},
		{"quota below the data", "configuration-harmful", "stops all writes", func() { s.configure("quota-backend-bytes: 2KiB") }},
		{"no more backups", "configuration-harmful", "no --backup-to", func() {
			s.write("m2.yaml", []byte(strings.Replace(string(s.read("m2.yaml")), "backup-to:", "#", 1)))
		}},
		{"address of another machine", "address-lost", "192.0.2.77", func() { s.configure("listen-client-urls: https://192.0.2.77:2379") }},
	} {
		before := map[string][]byte{}
		for _, name := range []string{"m2.yaml", "m2-ca.crt", "m2-peer.crt", "m2-peer.key", "m2-client.crt", "m2-client.key"} {
			before[name] = s.read(name)
		}
		s.log.take()
		tt.mistake()
		wait.For(t, "the finding for: "+tt.name, func() bool {
			return slices.ContainsFunc(s.findings(), func(f string) bool {
				return strings.HasPrefix(f, tt.finding+": m2 ") && strings.Contains(f, tt.cause)
			})
		})
		if log := s.log.take(); !strings.Contains(log, "finding="+tt.finding) || s.members[1].metrics.Value("kvorum_server_risks") == 0 {
			t.Errorf("%s: the metric or the log lacks the finding:\n%s", tt.name, log)
		}
		for name, text := range before {
			s.write(name, text)
		}
		wait.For(t, "no findings after: "+tt.name, func() bool { return len(s.findings()) == 0 })
	}

	// Correct changes cause no finding.
	s.issue(s.ca, "m2-peer")
	s.issue(s.ca, "m2-client")
	s.configure("quota-backend-bytes: 8GiB\nlog-level: debug")
	wait.For(t, "no findings after a renewal", func() bool { return len(s.findings()) == 0 })

	// Only a follower checks its destination, so break both.
	for _, name := range []string{"m1-backups", "m2-backups"} {
		must(t, os.Remove(s.path(name)))
		s.write(name, nil)
	}
	wait.For(t, "the finding for a backup destination below a file", func() bool {
		return slices.ContainsFunc(s.findings(), func(f string) bool { return strings.HasPrefix(f, "backups-at-risk") })
	})
}

func TestJoin_RefusesAQuotaBelowTheData(t *testing.T) {
	testenv.Parallel(t)
	dir := t.TempDir()
	first := run(t, filepath.Join(dir, "m1"), peerPort, "--quota-backend-bytes=64MiB")
	_, err := first.connect("").Put(t.Context(), "large", strings.Repeat("x", 1<<20))
	must(t, err)
	token := first.ca().NewJoinToken(time.Now().Add(time.Hour)).String()
	_, err = Open(t.Context(), Options{Settings: parse(t, filepath.Join(dir, "m2"), peerPort, "--join="+first.peerAddress(),
		"--join-token="+token, "--quota-backend-bytes=1MiB")})
	if err == nil || !strings.Contains(err.Error(), "--quota-backend-bytes=67108864") || len(first.member.View().Members()) != 1 {
		t.Errorf("got %v, and the members %v", err, first.member.View().Members())
	}
	values, err := bootstrap.EnrollOptions{Join: []string{first.peerAddress()}}.EqualSettings(t.Context(), first.ca())
	if _, local := values["name"]; err != nil || local || values["quota-backend-bytes"] != float64(64<<20) {
		t.Errorf("the settings for a new member are %v, %v", values, err)
	}
}

func TestMemberAdd_StartRefusesAQuotaBelowTheData(t *testing.T) {
	testenv.Parallel(t)
	dir, peers := t.TempDir(), []string{"http://" + port.Free(t), "http://" + port.Free(t)}
	flags := func(peer, quota string) []string {
		return []string{
			"--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0",
			"--listen-peer-urls=" + peer, "--initial-advertise-peer-urls=" + peer, "--quota-backend-bytes=" + quota,
		}
	}
	first := run(t, filepath.Join(dir, "m1"), flags(peers[0], "64MiB")...)
	c, err := clientv3.New(clientv3.Config{Endpoints: first.Settings.ListenClientURLs.Strings()})
	must(t, err)
	defer c.Close()
	_, err = c.Put(t.Context(), "large", strings.Repeat("x", 1<<20))
	must(t, err)
	_, err = c.MemberAddAsLearner(t.Context(), peers[1:])
	must(t, err)
	second := func(quota string) *config.Server {
		return parse(t, filepath.Join(dir, "m2"), append(flags(peers[1], quota),
			"--initial-cluster-state=existing", "--initial-cluster=m1="+peers[0]+",m2="+peers[1])...)
	}
	if _, err := Open(t.Context(), Options{Settings: second("1MiB")}); err == nil || !strings.Contains(err.Error(), "--quota-backend-bytes=67108864") {
		t.Fatalf("got %v", err)
	}
	start(t, second("64MiB"))
	wait.For(t, "the corrected member to join", func() bool {
		_, others := first.otherMembers()
		return others[0].Name == "m2"
	})
}

func TestPublicAddress_IsARiskOnlyInAPrivateCluster(t *testing.T) {
	const own = "203.0.113.2"
	for sources, isRisk := range map[string]bool{"": false, own: false, own + " 10.0.0.2": true, "100.64.0.2": true, "fd00::2": true} {
		risks := publicAddressRisks(own, strings.Fields(sources))
		if (len(risks) > 0) != isRisk || (isRisk && risks[0].Finding("m2").ID != "address-public") {
			t.Errorf("from %q: %v", sources, risks)
		}
	}
}

// Under its own name, the server refuses such a bootstrap.
func TestStart_AsEtcdWarnsOfTheDataOfAnotherName(t *testing.T) {
	t.Chdir(t.TempDir())
	settings := func(name string) *config.Server {
		s, _, err := config.Parse([]string{
			"--name=" + name, peerPort, "--listen-client-urls=https://127.0.0.1:0", "--advertise-client-urls=https://127.0.0.1:0",
		}, nil, "etcd")
		must(t, err)
		return s
	}
	warns := func(name, of string) bool {
		log := new(sharedLog)
		s, err := Open(t.Context(), Options{Settings: settings(name), Logger: slog.New(slog.NewTextHandler(log, nil))})
		must(t, err)
		s.close()
		return strings.Contains(log.take(), "other-data-dir="+settings(of).DataDir+"\n")
	}
	first := start(t, settings("m1"))
	if warns("m2", "m1") {
		t.Error("it warns of a member that runs")
	}
	first.close()
	if !warns("renamed", "m1") {
		t.Error("it does not warn of the stopped member")
	}
	if warns("m1", "m2") {
		t.Error("it warns although it has data")
	}
}
