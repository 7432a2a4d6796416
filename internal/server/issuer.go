package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

// issuer keeps this member's certificate current, if its cluster issues its own certificates. It reads the CA for
// each use, because "kvorum cert rotate" replaces the file.
type issuer struct {
	// Immutable.
	dir     string
	witness bool // this member is a witness, which keeps the CA's key only until members can sign its certificate

	member atomic.Pointer[certificate.Member] // the identity and hosts to put in the certificate
	files  sync.Mutex                         // held while the files in dir are changed

	renewed time.Time // when a member last signed the certificate of this witness; owned by maintainCertificates
}

// openIssuer returns the issuer for the cluster's CA, or nil if the settings name
// certificates for all ports. A member that joins gets the CA from the cluster.
func openIssuer(ctx context.Context, s *config.Server, id bootstrap.Identity, p *ports, log *slog.Logger) (*issuer, error) {
	dir := certificate.Dir(s.DataDir)
	stored := readCertificates(dir)
	plan := planCA(s, id, stored, time.Now())
	if plan.clearPeers {
		log.Warn("peer connections do not use TLS, because this member was bootstrapped before that was the default")
		s.PeerTLS.Cluster = false
		s.ListenPeerURLs, s.InitialAdvertisePeerURLs = clearText(s.ListenPeerURLs), clearText(s.InitialAdvertisePeerURLs)
	}
	if plan.ignoredToken {
		log.Warn("this member does not join, because it has data of another cluster than the join token: to "+
			"join, stop it, run the command that 'kvorum join-token --rejoin' prints on a member, and start it "+
			"again", "data-dir", s.DataDir)
	}
	err := plan.err
	switch plan.source {
	case noCA:
		if err == nil {
			return nil, nil
		}
	case fileCA:
		err = storeCAFile(dir, s.AuthorityFile, stored.ca)
	case newCA:
		_, err = certificate.CreateAuthority(dir, time.Now())
	case witnessCertificate:
		err = awaitCertificates(ctx, s, p, func() error { return enrollWitness(ctx, s, id, enrollOptions(s, p.dial, log)) })
	case joinedCA:
		err = awaitCertificates(ctx, s, p, func() error {
			_, err := bootstrap.Enroll(ctx, enrollOptions(s, p.dial, log))
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("certificates of the cluster: %w", err)
	}
	a := &issuer{dir: dir, witness: s.Witness}
	if id.Removed {
		id.Member = 0 // it may join again, as a new member
	}
	a.describe(s, id.Member)
	return a, nil
}

// awaitCertificates calls enroll, which waits for another member. All HTTP requests fail meanwhile, because their
// connections end with this phase.
func awaitCertificates(ctx context.Context, s *config.Server, p *ports, enroll func() error) error {
	const waiting = "waiting for the certificates of the cluster"
	p.log.Info(waiting, "join", s.Join)
	probes := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { respondStarting(w, r, "starting: "+waiting) })
	if err := p.enter(ctx, enrolling, *s, handlers{probes: probes}); err != nil {
		return err
	}
	return enroll()
}

func enrollOptions(s *config.Server, dial DialFunc, log *slog.Logger) bootstrap.EnrollOptions {
	return bootstrap.EnrollOptions{
		Dir: certificate.Dir(s.DataDir), Join: s.Join, Token: s.JoinToken, Dial: dial, Logger: log,
	}
}

// storeCAFile copies the CA in --authority-file to dir, unless the stored CA (which may be nil) is the same CA or its
// successor. Overwriting the stored CA during a rotation would end the trust in the former CA.
func storeCAFile(dir, file string, stored *certificate.Authority) error {
	given, err := certificate.ReadAuthority(file)
	if err == nil && (stored == nil || (!stored.Succeeds(given) && !stored.Same(given))) {
		_, err = certificate.StoreAuthority(dir, given.Text())
	}
	return err
}

func clearText(urls config.URLs) config.URLs {
	urls = slices.Clone(urls)
	for i := range urls {
		urls[i].Scheme = "http"
	}
	return slices.Compact(urls)
}

// describe sets what the certificate says from now on. The id is 0 until the member
// belongs to a cluster.
func (a *issuer) describe(s *config.Server, id uint64) {
	m := &certificate.Member{ID: id, Hosts: []string{"localhost", "127.0.0.1", "::1"}, PeerURLs: s.InitialAdvertisePeerURLs.Strings()}
	for _, u := range slices.Concat(s.AdvertiseClientURLs, s.ListenClientURLs, s.InitialAdvertisePeerURLs) {
		if host := u.Hostname(); host != "" && !slices.Contains(m.Hosts, host) {
			m.Hosts = append(m.Hosts, host)
		}
	}
	m.Hosts = append(m.Hosts, slices.DeleteFunc(slices.Clone(s.HostWhitelist), func(host string) bool { return host == "*" })...)
	a.member.Store(m)
}

// issue makes a port use the member's certificate. Client certificates are optional,
// unless the settings require them.
func (a *issuer) issue(rules *listen.TLS) {
	rules.CertFile, rules.KeyFile = certificate.MemberFile(a.dir), certificate.MemberFile(a.dir)
	rules.OptionalCert = rules.TrustedCAFile == ""
	rules.CloseUntrusted = rules.TrustedCAFile == ""
	trusted := certificate.AuthorityFile(a.dir)
	if a.witness {
		trusted = certificate.ClientFile(a.dir)
	}
	rules.TrustedCAFile = cmp.Or(rules.TrustedCAFile, trusted)
	rules.Renew = a.renew
}

// renew signs a new certificate for this member if one is due. It does nothing on a witness without the CA's key: see
// renewWitness.
func (a *issuer) renew() error {
	a.files.Lock()
	defer a.files.Unlock()
	ca, err := certificate.OpenAuthority(a.dir)
	if a.witness && errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return ca.RenewMember(*a.member.Load(), time.Now())
}

// verifyMember returns an error unless the peer's certificate names the member id. A loopback connection needs no
// certificate if trustLocal is set, or if it is in clear text, which one of the two members must have permitted.
func verifyMember(conn net.Conn, id uint64, trustLocal bool) error {
	state, secured := listen.ConnectionState(conn)
	if len(state.VerifiedChains) == 0 {
		if (trustLocal || !secured) && netaddr.ListensOnLoopback(conn.LocalAddr()) {
			return nil
		}
		return errors.New("it has no certificate of this cluster")
	}
	switch certificate.MemberID(state.PeerCertificates[0]) {
	case id:
		return nil
	case 0:
		return errors.New("it is about to join and gets its certificate")
	}
	return errors.New("its certificate names another member")
}

// identify puts this member's id into its certificate.
func (l *listeners) identify(s *config.Server, id uint64) {
	if l.issuer == nil {
		return
	}
	l.issuer.describe(s, id)
	l.reloadCertificates()
}

func (l *listeners) reloadCertificates() {
	for _, c := range l.allCredentials() {
		c.Reload()
	}
}

// certificateDir returns the directory of the certificates that the cluster issues to members, or "" if the settings
// name others.
func certificateDir(s *config.Server) string {
	if !s.PeerTLS.Cluster {
		return ""
	}
	return certificate.Dir(s.DataDir)
}
