//go:build process

package crash

import (
	"crypto/x509"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
)

func write(t testing.TB, file string, text []byte) {
	t.Helper()
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

// papers are the certificate files of the members.
type papers struct {
	*authority.Authority
	t       *testing.T
	dir     string
	revoked []authority.Pair
}

func newPapers(t *testing.T) *papers {
	p := &papers{Authority: authority.New(t, "members"), t: t, dir: t.TempDir()}
	write(t, p.file("ca"), p.PEM)
	p.revoke()
	return p
}

func (p *papers) file(name string) string { return filepath.Join(p.dir, name) }

// give makes a pair the certificate of a member.
func (p *papers) give(m *clusterMember, own authority.Pair) {
	p.t.Helper()
	write(p.t, p.file(m.name+".crt"), own.Cert)
	write(p.t, p.file(m.name+".key"), own.Key)
}

// revoke replaces all members' revocation lists.
func (p *papers) revoke(pairs ...authority.Pair) {
	p.t.Helper()
	p.revoked = append(p.revoked, pairs...)
	write(p.t, p.file("crl"), p.Revoke(time.Now().Add(time.Hour), p.revoked...))
}

// flags returns the flags of a member.
func (p *papers) flags(m *clusterMember) []string {
	return []string{
		"--peer-cert-file=" + p.file(m.name+".crt"), "--peer-key-file=" + p.file(m.name+".key"),
		"--peer-trusted-ca-file=" + p.file("ca"), "--peer-crl-file=" + p.file("crl"), "--peer-client-cert-auth",
	}
}

// serveWithout writes to a cluster of three without one of its members.
func (c *cluster) serveWithout(m *clusterMember) {
	c.t.Helper()
	one := c.others(m)[0]
	if err := insist(c.t, func() error { _, err := one.client.Put(c.t.Context(), "without", m.name); return err }); err != nil {
		c.t.Errorf("the others, without %s: %v", m.name, err)
	}
}

// TestPeerTLS_RequiresValidCertificates restarts a member with invalid
// certificates of each kind. The others report what is wrong, and continue.
func TestPeerTLS_RequiresValidCertificates(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	p := newPapers(t)
	revoked := p.Issue("member")
	p.revoke(revoked)
	good := map[string]authority.Pair{}
	c := &cluster{t: t, flags: clusterFlags, secure: func(m *clusterMember) []string {
		good[m.name] = p.Issue("member")
		p.give(m, good[m.name])
		return append(p.flags(m), "--peer-cert-allowed-cn=member")
	}}
	c.bootstrap(3)
	c.put(10, 1000)
	c.wantEqual()

	place := c.others(c.leader())[0]
	other := c.others(place)[0]
	elsewhere := func(cert *x509.Certificate) {
		cert.DNSNames, cert.IPAddresses = nil, []net.IP{net.IPv4(192, 0, 2, 7)}
	}
	for _, bad := range []struct {
		name string
		pair authority.Pair
		says string // by the others
	}{
		{"of another authority", authority.New(t, "others").Issue("member"), "certificate signed by unknown authority"},
		{"of a client", p.Issue("client"), `common name \"client\" is not allowed`},
		{"of another machine", p.Issue("member", elsewhere), `\"127.0.0.1\" does not match any of the certificate's addresses [192.0.2.7]`},
		{"out of date", p.Issue("member", func(cert *x509.Certificate) { cert.NotAfter = time.Now().Add(-time.Minute) }), "certificate has expired"},
		{"revoked", revoked, "is revoked"},
	} {
		place.Kill()
		p.give(place, bad.pair)
		c.start(place, "new")
		c.awaitLog(other, "rejected connection on peer endpoint", bad.says)
		c.awaitLog(place, "cannot connect to peer", "tls")
		c.serveWithout(place)
		if place.leads(t.Context()) {
			t.Errorf("%s: it leads", bad.name)
		}
	}
	place.Kill()
	p.give(place, good[place.name])

	// Without any.
	place.flags = []string{"--listen-peer-urls=http://" + place.peer}
	c.start(place, "new")
	c.awaitLog(place, "cannot connect to peer", "certificate required")
	c.serveWithout(place)
	place.Kill()
	place.flags = append(p.flags(place), "--listen-peer-urls="+place.url, "--peer-cert-file=/nonexistent")
	c.start(place, "new")
	place.refused(t, "/nonexistent")

	// Certificates are replaced and the old ones revoked while the members run.
	place.flags = append(p.flags(place), "--listen-peer-urls="+place.url)
	c.start(place, "new")
	place.ready(t, place.client)
	p.give(place, p.Issue("member"))
	p.revoke(good[place.name])
	other.Kill()
	c.start(other, "new") // all connections are new
	other.ready(t, other.client)
	third := c.others(place)[1]
	third.Kill()
	c.await("two to be a quorum", func() bool {
		_, err := place.client.Put(t.Context(), "renewed", "yes")
		return err == nil
	})
	c.start(third, "new")
	third.ready(t, third.client)
	c.wantEqual()
}

// TestPeerTLS_RequiresAllowedName sets the names that members' certificates
// must have.
func TestPeerTLS_RequiresAllowedName(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	p := newPapers(t)
	named := func(cert *x509.Certificate) {
		cert.DNSNames = append(cert.DNSNames, "members.kvorum.test")
	}
	c := &cluster{t: t, flags: clusterFlags, secure: func(m *clusterMember) []string {
		p.give(m, p.Issue("any", named))
		return append(p.flags(m), "--peer-cert-allowed-hostname=members.kvorum.test")
	}}
	c.bootstrap(3)
	c.put(1, 10)
	place := c.others(c.leader())[0]
	place.Kill()
	p.give(place, p.Issue("any"))
	c.start(place, "new")
	c.awaitLog(c.others(place)[0], "rejected connection on peer endpoint", `valid for [\"localhost\"], none of which is allowed`)
	c.serveWithout(place)
}

func TestPeerTLS_SelfSigned(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := &cluster{t: t, flags: clusterFlags, secure: func(*clusterMember) []string { return []string{"--peer-auto-tls"} }}
	c.bootstrap(3)
	away := c.others(c.leader())[0]
	revive := c.killed(away)
	c.put(100, 1000)
	revive()
	away.ready(t, away.client)
	c.wantEqual()
	c.awaitLog(away, "received snapshot")
}
