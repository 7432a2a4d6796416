package listen

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"sync"
	"weak"
)

// Connection is an open connection whose other end has a verified certificate.
type Connection struct {
	ID          string // the same at both ends
	Certificate *x509.Certificate
	Remote      net.Addr
}

// connections tracks open TLS connections, so that revoking a certificate can close them. The references are weak,
// so the owner of a connection does not have to report its end.
type connections struct {
	mu     sync.Mutex
	chains map[weak.Pointer[tls.Conn]][][]*x509.Certificate
	exempt map[string]bool // by Connection.ID
}

// Track registers a connection after its handshake, so that revoking its certificate closes it. It returns an error if
// the certificate was revoked during the handshake. A Listener calls it for accepted connections.
func (c *Credentials) Track(conn *tls.Conn) error {
	chains := conn.ConnectionState().VerifiedChains
	if len(chains) == 0 {
		return nil
	}
	open, key := &c.open, weak.Make(conn)
	open.mu.Lock()
	defer open.mu.Unlock()
	if open.chains == nil {
		open.chains = map[weak.Pointer[tls.Conn]][][]*x509.Certificate{}
	}
	open.chains[key] = chains
	runtime.AddCleanup(conn, open.forget, key)
	return c.permits(c.files.Last(), conn, chains)
}

func (o *connections) forget(key weak.Pointer[tls.Conn]) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.chains, key)
}

// each calls f for the open connections, while it holds mu.
func (o *connections) each(f func(*tls.Conn, [][]*x509.Certificate)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for key, chains := range o.chains {
		if conn := key.Value(); conn != nil && !isClosed(conn) {
			f(conn, chains)
		}
	}
}

// isClosed reports whether an accepted connection was closed. That is unknown for dialed ones.
func isClosed(conn *tls.Conn) bool {
	c, ok := unwrap(conn.NetConn()).(interface{ isClosed() bool })
	return ok && c.isClosed()
}

func connectionID(conn *tls.Conn) string {
	state := conn.ConnectionState()
	id, _ := state.ExportKeyingMaterial("EXPERIMENTAL kvorum connection", nil, 16) // empty with outdated TLS
	return hex.EncodeToString(id)
}

// Connections returns the open connections whose other end has a verified certificate.
func (c *Credentials) Connections() (all []Connection) {
	var conns []*tls.Conn
	c.open.each(func(conn *tls.Conn, chains [][]*x509.Certificate) {
		conns, all = append(conns, conn), append(all, Connection{Certificate: chains[0][0], Remote: conn.RemoteAddr()})
	})
	for i, conn := range conns { // deriving thousands of IDs under the lock would delay handshakes
		all[i].ID = connectionID(conn)
	}
	return all
}

// Exempt keeps the connections with these IDs open when their CA is no longer trusted.
func (c *Credentials) Exempt(ids []string) {
	c.open.mu.Lock()
	defer c.open.mu.Unlock()
	c.open.exempt = map[string]bool{}
	for _, id := range ids {
		c.open.exempt[id] = id != ""
	}
}

// CloseRevoked closes the connections whose certificates are no longer accepted. Call it when the results of
// TLS.Check have changed; changes of the files need no call. It does not wait for the network.
func (c *Credentials) CloseRevoked() {
	m := c.files.Last()
	c.open.each(func(conn *tls.Conn, chains [][]*x509.Certificate) {
		if err := c.permits(m, conn, chains); err != nil && conn.NetConn().Close() == nil {
			c.rules.Closed(conn.RemoteAddr(), err)
		}
	})
}

// Refresh reloads changed certificate files without waiting for a handshake. Unlike Reload, it does nothing if they
// were checked within TLS.Recheck.
func (c *Credentials) Refresh() { c.now() }

var errUntrusted = errors.New("the CA of the certificate is no longer trusted")

// permits returns why a connection must not stay open, or nil. The caller holds open.mu.
func (c *Credentials) permits(m *material, conn *tls.Conn, chains [][]*x509.Certificate) error {
	if err := c.checkRevoked(m, chains); err != nil {
		return err
	}
	if c.rules.CloseUntrusted && !slices.ContainsFunc(chains, m.trusts) && !c.open.exempt[connectionID(conn)] {
		return errUntrusted
	}
	return nil
}

// CheckRevoked returns an error if the certificate of an earlier connection has been revoked since.
func (c *Credentials) CheckRevoked(chains [][]*x509.Certificate) error {
	return c.checkRevoked(c.files.Last(), chains)
}

func (c *Credentials) checkRevoked(m *material, chains [][]*x509.Certificate) error {
	if len(chains) > 0 && c.rules.Check != nil {
		if err := c.rules.Check(chains[0][0]); err != nil {
			return fmt.Errorf("tls: %w", err)
		}
	}
	return m.revoked.check(chains)
}

// trusts reports whether a verified chain contains the key of a trusted CA.
func (m *material) trusts(chain []*x509.Certificate) bool {
	return slices.ContainsFunc(chain, func(cert *x509.Certificate) bool {
		return slices.ContainsFunc(m.authorities, func(ca *x509.Certificate) bool {
			return bytes.Equal(cert.RawSubjectPublicKeyInfo, ca.RawSubjectPublicKeyInfo)
		})
	})
}
