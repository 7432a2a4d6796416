package listen

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/configerr"
	"github.com/kvorum/kvorum/internal/system/pemfile"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

// TLS names the files and rules for one port. Changed files are read again: a new certificate or CA takes
// effect with the next handshake, and a revocation also closes connections.
type TLS struct {
	CertFile, KeyFile             string
	ClientCertFile, ClientKeyFile string // for dialing; default CertFile and KeyFile

	TrustedCAFile    string   // CAs that verify clients and dialed servers; default: the system's
	ServerName       string   // expected in the certificates of dialed servers; default: the dialed host
	CRLFile          string   // revoked certificates; needs TrustedCAFile
	ClientCertAuth   bool     // require client certificates; implied by TrustedCAFile and the lists below
	AllowedCNs       []string // common names, one of which a client certificate must have
	AllowedHostnames []string // host names, for one of which a client certificate must be valid
	Members          bool     // clients are servers too: their certificates must be valid for both, unless ClientCertFile is given
	CheckAddress     bool     // a client certificate with names or addresses must include the client's own

	// OptionalCert makes client certificates optional, unless a rule other than
	// TrustedCAFile requires them. One that is presented is verified like any other, and the
	// callers of ConnectionState decide what it permits.
	OptionalCert bool

	// Check returns an error for a verified certificate of the other end that must be rejected. It must not block.
	// Default: none is rejected.
	Check func(*x509.Certificate) error

	// CloseUntrusted closes a connection when the CA of the other end is removed from TrustedCAFile.
	CloseUntrusted bool

	// Closed is called for each connection that is closed because its certificate is no longer accepted.
	Closed func(remote net.Addr, err error)

	// Renew creates or replaces the files if necessary, before they are read. It may be nil.
	Renew func() error

	// AutoDir contains the self-signed certificate for AutoHosts if there is no CertFile.
	// It provides encryption, but does not identify the server.
	AutoDir      string
	AutoHosts    []string
	AutoValidity time.Duration // default a year

	MinVersion, MaxVersion uint16   // constants of crypto/tls; default TLS 1.2 and Go's newest
	CipherSuites           []string // names of TLS 1.2 cipher suites; default Go's

	// Report is called once for each change that cannot be applied, for files of which a part
	// is damaged, and for outdated revocation lists.
	Report func(error)

	Recheck time.Duration // minimal interval between checks of the files; default 1 s

	// PreferHTTP1 reports whether a client that offers both protocols gets HTTP/1.1 instead of HTTP/2. Default: never.
	PreferHTTP1 func() bool
}

// Credentials are the validated contents of the files of a TLS.
type Credentials struct {
	// Immutable after Load.
	rules      TLS
	selfSigned bool
	suites     []uint16
	base       *tls.Config
	files      *pemfile.Loader[material]
	initial    *material // the contents at Load

	open connections
}

// material is a consistent set of file contents.
type material struct {
	cert    tls.Certificate
	client  tls.Certificate
	trusted *x509.CertPool // nil: the system's
	revoked revoked
	expiry  time.Time
	first   Expiry

	authorities []*x509.Certificate // the CA certificates in trusted

	server *tls.Config
}

// Load reads the files of t. If a later change is invalid, it is reported and the former
// contents remain in force.
func (t TLS) Load() (*Credentials, error) {
	if t.MinVersion == 0 {
		t.MinVersion = tls.VersionTLS12
	}
	if t.AutoValidity == 0 {
		t.AutoValidity = 365 * 24 * time.Hour
	}
	if t.Recheck == 0 {
		t.Recheck = time.Second
	}
	if t.Report == nil {
		t.Report = func(error) {}
	}
	if t.Closed == nil {
		t.Closed = func(net.Addr, error) {}
	}
	selfSigned := t.CertFile == "" && t.AutoDir != ""
	if selfSigned {
		t.renewSelfSigned()
	}
	if t.CRLFile != "" && t.TrustedCAFile == "" {
		return nil, configerr.Anywhere(fmt.Errorf("listen: %s cannot be verified: add the CA that signed it to the trusted CAs", t.CRLFile))
	}
	suites, err := cipherSuites(t.CipherSuites)
	if err != nil {
		return nil, configerr.Anywhere(err)
	}
	c := &Credentials{rules: t, suites: suites, selfSigned: selfSigned}
	c.base = &tls.Config{
		NextProtos: []string{"h2", "http/1.1"},
		MinVersion: t.MinVersion,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			config := c.configFor(hello)
			if t.PreferHTTP1 != nil && t.PreferHTTP1() {
				config = config.Clone()
				config.NextProtos = []string{"http/1.1", "h2"}
			}
			return config, nil
		},
	}

	c.files, err = pemfile.Source[material]{
		Names: []string{t.CertFile, t.KeyFile, t.ClientCertFile, t.ClientKeyFile, t.TrustedCAFile, t.CRLFile},
		Parse: c.parse, Renew: t.Renew, Changed: c.CloseRevoked, Recheck: t.Recheck,
		Report: func(err error) { t.Report(fmt.Errorf("listen: %w", err)) },
	}.Load()
	if err != nil {
		return nil, err
	}
	c.initial = c.files.Last()
	return c, nil
}

// Server returns the configuration for a listener. It applies later changes of the files.
func (c *Credentials) Server() *tls.Config { return c.base }

// Client returns a configuration for dialing with the present contents of the files. Call it
// for each connection, or use Dial.
func (c *Credentials) Client() *tls.Config {
	m := c.now()
	config := &tls.Config{
		NextProtos:   []string{"h2", "http/1.1"},
		RootCAs:      m.trusted,
		ServerName:   c.rules.ServerName,
		MinVersion:   c.rules.MinVersion,
		MaxVersion:   c.rules.MaxVersion,
		CipherSuites: c.suites,
		// No CA has signed the self-signed certificate of another member.
		InsecureSkipVerify: c.selfSigned,
		VerifyConnection:   func(s tls.ConnectionState) error { return m.revoked.check(s.VerifiedChains) },
	}
	if m.client.Certificate != nil {
		// Send the certificate even if the server asks for other CAs, so that the server's error can name its issuer.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &m.client, nil }
	}
	return config
}

// Dial connects to a TLS listener with the present contents of the files. It can be the
// DialTLSContext of an http.Transport.
func (c *Credentials) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return resolve.DialTLS(ctx, network, address, c.Client())
}

// Expiry returns the end of validity of the server certificate.
func (c *Credentials) Expiry() time.Time { return c.now().expiry }

// now returns the contents of the files, and checks for changes if the last check was more than
// Recheck ago. Concurrent callers do not wait for the check.
func (c *Credentials) now() *material { return c.files.Current() }

// Reload applies changes of the files at once.
func (c *Credentials) Reload() { c.files.Reload() }

// parse validates the files together.
func (c *Credentials) parse(files pemfile.Files) (_ *material, err error) {
	m := new(material)
	if m.cert, err = files.KeyPair(c.rules.CertFile, c.rules.KeyFile); err != nil {
		return nil, fmt.Errorf("listen: %w", err)
	}
	if m.client, err = files.KeyPair(c.rules.ClientCertFile, c.rules.ClientKeyFile); err != nil {
		return nil, fmt.Errorf("listen: %w", err)
	}
	if m.client.Certificate == nil {
		m.client = m.cert
	}
	if m.cert.Leaf != nil {
		m.expiry = m.cert.Leaf.NotAfter
	}

	if m.trusted, m.authorities, err = files.Pool(c.rules.TrustedCAFile); err != nil {
		return nil, fmt.Errorf("listen: %w", err)
	}
	m.first = c.firstExpiry(m, m.authorities)
	if name := c.rules.CRLFile; name != "" {
		if m.revoked, err = readRevoked(name, files[name], m.authorities, c.rules.Report); err != nil {
			return nil, err
		}
	}
	m.server = c.serverConfig(m)
	return m, nil
}

func (c *Credentials) serverConfig(m *material) *tls.Config {
	config := &tls.Config{
		Certificates: []tls.Certificate{m.cert},
		NextProtos:   c.base.NextProtos,
		MinVersion:   c.rules.MinVersion,
		MaxVersion:   c.rules.MaxVersion,
		CipherSuites: c.suites,
		ClientCAs:    m.trusted,
	}
	if c.RequiresCertificate() {
		config.ClientAuth = tls.RequireAndVerifyClientCert
	} else if c.rules.OptionalCert {
		config.ClientAuth = tls.VerifyClientCertIfGiven
	}
	return config
}

// RequiresCertificate reports whether clients need a certificate. Lists of allowed names imply it.
func (c *Credentials) RequiresCertificate() bool {
	r := c.rules
	restrictsNames := len(r.AllowedCNs) > 0 || len(r.AllowedHostnames) > 0
	impliedByCA := r.TrustedCAFile != "" && !r.OptionalCert
	return r.ClientCertAuth || restrictsNames || impliedByCA
}

// configFor returns the configuration of one handshake, with the present files and the rules for
// this client. The rules are in VerifyConnection, which also runs when a session is resumed.
func (c *Credentials) configFor(hello *tls.ClientHelloInfo) *tls.Config {
	m := c.now()
	if !c.RequiresCertificate() && !c.rules.OptionalCert {
		return m.server
	}
	config := m.server.Clone()
	config.VerifyConnection = func(s tls.ConnectionState) error {
		return c.admit(hello.Context(), m, s, hello.Conn.RemoteAddr())
	}
	return config
}

var errNotAllowed = errors.New("client certificate authentication failed")

// admit applies all rules to a client whose certificate TLS has verified, in this handshake or
// in the one of the resumed session.
func (c *Credentials) admit(ctx context.Context, m *material, s tls.ConnectionState, remote net.Addr) error {
	if len(s.PeerCertificates) == 0 {
		if !c.RequiresCertificate() {
			return nil
		}
		return errors.New("tls: client didn't provide a certificate")
	}
	leaf := s.PeerCertificates[0]
	chains := s.VerifiedChains
	if s.DidResume {
		// The certificate may have expired since that handshake, and the trusted CAs may have changed.
		var err error
		if chains, err = verify(s.PeerCertificates, m.trusted, x509.ExtKeyUsageClientAuth); err != nil {
			return err
		}
	}
	if err := c.checkRevoked(m, chains); err != nil {
		return err
	}
	if c.rules.Members && c.rules.ClientCertFile == "" {
		// The same CA often signs client certificates, which must not be accepted from members.
		if _, err := verify(s.PeerCertificates, m.trusted, x509.ExtKeyUsageServerAuth); err != nil {
			return fmt.Errorf("%w: the certificate of %q is not valid for servers, as a member's must be: issue it with the extended key usages serverAuth and clientAuth: %w",
				errNotAllowed, leaf.Subject.CommonName, err)
		}
	}
	if cns := c.rules.AllowedCNs; len(cns) > 0 && !slices.Contains(cns, leaf.Subject.CommonName) {
		return fmt.Errorf("%w: common name %q is not allowed", errNotAllowed, leaf.Subject.CommonName)
	}
	if names := c.rules.AllowedHostnames; len(names) > 0 &&
		!slices.ContainsFunc(names, func(name string) bool { return leaf.VerifyHostname(name) == nil }) {
		return fmt.Errorf("%w: valid for %q, none of which is allowed", errNotAllowed, leaf.DNSNames)
	}
	if c.rules.CheckAddress {
		return checkAddress(ctx, leaf, remote)
	}
	return nil
}

func verify(certs []*x509.Certificate, trusted *x509.CertPool, usage x509.ExtKeyUsage) ([][]*x509.Certificate, error) {
	between := x509.NewCertPool()
	for _, cert := range certs[1:] {
		between.AddCert(cert)
	}
	return certs[0].Verify(x509.VerifyOptions{
		Roots:         trusted,
		Intermediates: between,
		KeyUsages:     []x509.ExtKeyUsage{usage},
	})
}

// checkAddress requires that a certificate with host names or addresses includes the client's
// own, so that a copied key is useless on another machine.
func checkAddress(ctx context.Context, leaf *x509.Certificate, remote net.Addr) error {
	tcp, ok := remote.(*net.TCPAddr)
	if !ok || len(leaf.IPAddresses)+len(leaf.DNSNames) == 0 {
		return nil
	}
	if slices.ContainsFunc(leaf.IPAddresses, tcp.IP.Equal) {
		return nil
	}
	// Wildcards cannot be resolved, but the names of the client's address can.
	var own []string
	for _, name := range leaf.DNSNames {
		if strings.HasPrefix(name, "*.") {
			if own == nil {
				own, _ = resolve.Names(ctx, tcp.IP.String())
			}
			if slices.ContainsFunc(own, func(host string) bool {
				_, domain, _ := strings.Cut(strings.TrimSuffix(host, "."), ".")
				return strings.EqualFold(domain, name[len("*."):])
			}) {
				return nil
			}
			continue
		}
		addrs, err := resolve.Addresses(ctx, name)
		if err == nil && slices.ContainsFunc(addrs, func(a net.IPAddr) bool { return a.IP.Equal(tcp.IP) }) {
			return nil
		}
	}
	return fmt.Errorf("tls: %q does not match any of the certificate's addresses %v and names %q", tcp.IP, leaf.IPAddresses, leaf.DNSNames)
}
