package server

import (
	"net"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

// clientCertificates lists the certificates of the connected clients. That visits every connection, so consoles, other
// members and scrapes of the metrics share a recent list.
type clientCertificates struct {
	credentials *listen.Credentials // nil without TLS

	mu     sync.Mutex
	listed time.Time
	all    []certificate.InUse
}

// list returns a list that is sorted by expiry, and younger than maxAge. The caller must not change it.
func (c *clientCertificates) list(maxAge time.Duration) []certificate.InUse {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.credentials == nil || time.Since(c.listed) < maxAge {
		return c.all
	}
	var uses []certificate.InUse
	for _, conn := range c.credentials.Connections() {
		if certificate.MemberID(conn.Certificate) == 0 { // members renew their own
			host, _, _ := net.SplitHostPort(conn.Remote.String()) // empty for a Unix socket
			uses = append(uses, certificate.UseOf(conn.Certificate, host))
		}
	}
	c.all, c.listed = certificate.Merge(uses), time.Now()
	return c.all
}
