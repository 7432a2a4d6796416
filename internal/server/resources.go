package server

import (
	"net/url"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

// machineFacts returns a function that reports the resources of this server that can run out.
func (s *Server) machineFacts() func() host.Facts {
	memoryAtStart, limit := host.Memory(), s.listeners.limit
	exposed := !s.Settings.Witness && !netaddr.OnlyLoopback(s.Settings.ListenClientURLs.Strings()...)
	anonymous := !s.Settings.Witness && s.acceptsAnonymousMachines()
	kernel := host.Kernel()
	return func() host.Facts {
		f := host.Look(s.dir.Path)
		f.Kernel = kernel
		f.Memory, f.MemoryAtStart = host.Memory(), memoryAtStart
		f.Exposed, f.Anonymous, f.OwnCA = exposed, anonymous, s.Settings.PeerTLS.Cluster
		f.ForeignCallers = s.listeners.foreignCallers.suspecting(s.member.View())
		f.Connections, f.ConnectionsMax = int64(limit.Open()), int64(limit.Max-reserved(limit))
		if f.ConnectionsRunOut() {
			if host, n := limit.Busiest(); n > 0 {
				f.Busiest, f.BusiestHolds = host.String(), int64(n)
			}
		}
		first := s.listeners.firstExpiry()
		f.CertificateFile, f.CertificateIsCA = first.File, first.CA
		return f
	}
}

// acceptsAnonymousMachines reports whether clients on other machines can connect without a certificate.
func (s *Server) acceptsAnonymousMachines() bool {
	return slices.ContainsFunc(slices.Concat(s.Settings.ListenClientURLs, s.Settings.ListenClientHTTPURLs), func(u url.URL) bool {
		return !netaddr.OnlyLoopback(u.String()) && (isClear(u) || !s.listeners.credentials.RequiresCertificate())
	})
}

// firstExpiry returns the certificate of either port that expires first, CAs included.
func (l *listeners) firstExpiry() (first listen.Expiry) {
	for _, one := range []*listen.Credentials{l.credentials, l.peerCredentials} {
		if one != nil {
			first = first.Earlier(one.FirstExpiry())
		}
	}
	return first
}

// certificateExpiry returns the time of firstExpiry, which is zero without TLS.
func (l *listeners) certificateExpiry() time.Time { return l.firstExpiry().Time }
