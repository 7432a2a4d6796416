package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/configerr"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

const (
	riskInterval     = 15 * time.Second // between the checks that stay on this machine, or within the cluster
	slowRiskInterval = 5 * time.Minute  // between the others
	bucketRiskAge    = time.Minute      // requests to a bucket cost money
)

// riskChecks returns the checks that apply to this member. next may be nil.
func (s *Server) riskChecks(next func() (*config.Server, error)) (all []*riskCheck) {
	add := func(find func(context.Context) []health.Risk) {
		all = append(all, &riskCheck{find: find, interval: riskInterval, maxAge: riskAge})
	}
	if len(s.listeners.allCredentials()) > 0 {
		add(s.certificateRisks)
	}
	if isProvided(s.Settings.PeerTLS) {
		add(s.handshakeRisks)
	}
	if own, _ := s.otherMembers(); slices.ContainsFunc(slices.Concat(own.PeerURLs, s.Settings.InitialAdvertisePeerURLs.Strings()), hasIPv6) {
		add(s.temporaryAddressRisks)
	}
	if next != nil {
		add(func(ctx context.Context) []health.Risk { return s.restartRisks(ctx, next) })
	} else if risks := misspeltRisks(s.configured); len(risks) > 0 {
		add(func(context.Context) []health.Risk { return risks })
	}
	if s.archiver != nil && !s.Settings.Replica {
		c := &riskCheck{find: s.backupRisks, interval: slowRiskInterval, maxAge: riskAge}
		if scheme, _ := config.BackupSchemeOf(s.Settings.Backup.To); scheme != config.DirectoryScheme {
			c.maxAge = bucketRiskAge
		}
		all = append(all, c)
	}
	if !s.Settings.Witness {
		all = append(all, &riskCheck{find: s.comparedRisks, delay: riskInterval, interval: slowRiskInterval, logOnly: true})
	}
	return all
}

// isProvided reports whether a port has a certificate that the operator renews.
func isProvided(t config.TLS) bool { return t.CertFile != "" && !t.Cluster }

// riskOf returns a risk for an error, or none for nil.
func riskOf(kind health.RiskKind, err error) []health.Risk {
	if err == nil {
		return nil
	}
	// Every user may read findings. An invalid value may contain secrets, as when a quotation mark is not closed.
	detail := regexp.MustCompile(`(invalid value) "(\\.|[^"\\])*"`).ReplaceAllString(host.ExplainSandbox(err).Error(), "$1")
	detail = strings.Replace(detail, ": listen: ", ": ", 1)
	detail, _, _ = strings.Cut(strings.ReplaceAll(detail, `\n`, "\n"), "\n")
	for _, prefix := range []string{"config: ", "listen: ", "peer: "} {
		detail = strings.TrimPrefix(detail, prefix)
	}
	return []health.Risk{{Kind: kind, Detail: detail}}
}

// otherMembers returns this member as the cluster has recorded it, and the others.
func (s *Server) otherMembers() (own state.Member, others []state.Member) {
	id := s.member.Status().Member
	for _, m := range s.member.View().Members() {
		if m.ID == id {
			own = m
		} else {
			others = append(others, m)
		}
	}
	return own, others
}

func (s *Server) certificateRisks(context.Context) (all []health.Risk) {
	for _, c := range s.listeners.allCredentials() {
		all = append(all, riskOf(health.CertificateFiles, c.CheckFiles())...)
	}
	all = slices.Compact(all) // both ports may use the same files
	if isProvided(s.Settings.PeerTLS) {
		all = append(all, s.peerCertificateRisks(s.listeners.peerCredentials)...)
	}
	if isProvided(s.Settings.ClientTLS) {
		all = append(all, clientCertificateRisks(s.listeners.credentials, s.Settings)...)
	}
	return all
}

func (s *Server) peerCertificateRisks(c *listen.Credentials) []health.Risk {
	own, others := s.otherMembers()
	if len(others) == 0 || len(secureHosts(own.PeerURLs)) < len(own.PeerURLs) {
		return nil // no member needs TLS to reach this one
	}
	return riskOf(health.PeerCertificate, c.CheckForPeers(secureHosts(own.PeerURLs)))
}

func clientCertificateRisks(c *listen.Credentials, s *config.Server) []health.Risk {
	if !slices.ContainsFunc(s.ListenClientURLs, func(u url.URL) bool { return !isClear(u) }) {
		return nil
	}
	return riskOf(health.ClientCertificate, c.CheckForClients(secureHosts(s.AdvertiseClientURLs.Strings())))
}

// secureHosts returns the hosts that the certificate of a server at these URLs must name.
func secureHosts(urls []string) []string {
	urls = slices.DeleteFunc(slices.Clone(urls), func(u string) bool { return !strings.HasPrefix(u, "https:") })
	return slices.DeleteFunc(hostsOf(urls), func(host string) bool { return net.ParseIP(host).IsUnspecified() })
}

// handshakeRisks opens a new connection to each connected member, which thereby judges this one's chain and names by
// its own files and settings.
func (s *Server) handshakeRisks(ctx context.Context) (all []health.Risk) {
	_, others := s.otherMembers()
	for _, m := range others {
		if s.member.ReachableSince(m.ID).IsZero() {
			continue
		}
		one, cancel := context.WithTimeout(ctx, reachTimeout)
		err := s.member.Probe(one, m)
		cancel()
		if err != nil && health.IsTLSError(err.Error()) {
			r := riskOf(health.PeerHandshake, err)[0]
			r.Detail, r.Peer = "the handshake with "+m.Name+" fails: "+r.Detail, uint64(m.ID)
			all = append(all, r)
		}
	}
	return all
}

// restartRisks rehearses the next start, and compares its settings with those of the running member.
func (s *Server) restartRisks(ctx context.Context, parse func() (*config.Server, error)) []health.Risk {
	r := rehearsal{preparation: preparation{running: s.configured}, listening: s.Settings, authEnabled: s.authEnabled()}
	var found configerr.Found
	checked := make(chan error, 1)
	go func() { // It may wait for a name server or a file server, which must not delay a shutdown.
		var err error
		if r.settings, err = parse(); err == nil {
			found = r.run(ctx)
		}
		checked <- err
	}()
	select {
	case <-ctx.Done():
		return nil
	case err := <-checked:
		if err != nil {
			return riskOf(health.InvalidSettings, err)
		}
	}
	all := s.addressRisks(ctx, r.settings)
	isLost := len(all) > 0 && all[0].Kind == health.LostAddress
	for _, err := range found.Start {
		if !isLost || !errors.Is(err, syscall.EADDRNOTAVAIL) {
			all = append(all, riskOf(health.InvalidSettings, err)...)
		}
	}
	all = slices.Concat(all, s.newCertificateRisks(r.settings), misspeltRisks(r.settings), riskOf(health.HarmfulSettings, found.Backups))
	for _, change := range s.harmfulChanges(r.settings) {
		all = append(all, health.Risk{Kind: health.HarmfulSettings, Detail: change})
	}
	return all
}

func misspeltRisks(s *config.Server) (all []health.Risk) {
	for _, text := range s.Misspelt() {
		all = append(all, health.Risk{Kind: health.MisspeltSetting, Detail: text})
	}
	return all
}

// newCertificateRisks checks the certificates that only the next start would use. The rehearsal reports those that do not load.
func (s *Server) newCertificateRisks(next *config.Server) (all []health.Risk) {
	if isProvided(next.PeerTLS) && !reflect.DeepEqual(next.PeerTLS, s.configured.PeerTLS) {
		if c, err := peerCredentials(next, nil, discardLog); err == nil {
			all = s.peerCertificateRisks(c)
		}
	}
	if isProvided(next.ClientTLS) && !reflect.DeepEqual(next.ClientTLS, s.configured.ClientTLS) {
		if c, err := clientCredentials(next, new(listeners), discardLog); err == nil {
			all = append(all, clientCertificateRisks(c, next)...)
		}
	}
	return all
}

func (s *Server) addressRisks(ctx context.Context, next *config.Server) []health.Risk {
	for _, address := range hostsOf(slices.Concat(next.ListenPeerURLs, next.ListenClientURLs).Strings()) {
		if net.ParseIP(address).IsGlobalUnicast() && !netaddr.IsLocal(address) {
			return []health.Risk{{Kind: health.LostAddress, Detail: "its machine does not have the address " + address}}
		}
	}
	if own := s.Settings.DerivedHost(); netaddr.IsPublic(own) {
		_, others := s.otherMembers()
		return publicAddressRisks(own, sourcesFor(ctx, "udp", peerURLsOf(others, nil)))
	}
	return nil
}

func hasIPv6(url string) bool { return strings.Contains(url, "[") }

func (s *Server) temporaryAddressRisks(context.Context) []health.Risk {
	own, _ := s.otherMembers()
	for _, address := range hostsOf(own.PeerURLs) {
		if lasting, isTemporary := netaddr.Lasting(address); isTemporary {
			detail := address + " is a temporary address of the IPv6 privacy extensions"
			if lasting != address {
				detail += ", unlike " + lasting
			}
			return []health.Risk{{Kind: health.TemporaryAddress, Detail: detail}}
		}
	}
	return nil
}

// publicAddressRisks compares the public address that a member has chosen with those from which it reaches the others.
func publicAddressRisks(own string, sources []string) []health.Risk {
	for _, source := range sources {
		if !netaddr.IsPublic(source) {
			detail := fmt.Sprintf("it has chosen %s, but reaches other members from %s", own, source)
			return []health.Risk{{Kind: health.PublicAddress, Detail: detail}}
		}
	}
	return nil
}

// harmfulChanges returns how valid settings of the next start would cost the member its data, its peers or its clients,
// or the cluster its writes or its backups.
func (s *Server) harmfulChanges(next *config.Server) (all []string) {
	if next.DataDir != s.configured.DataDir && !isSameDir(datadir.Find(next.DataDir), s.dir.Path) {
		all = append(all, fmt.Sprintf("it would use the data directory %s instead of %s", next.DataDir, s.configured.DataDir))
	}
	if own, other := logDir(s.configured, s.dir), logDir(next, s.dir); own != other && !isSameDir(own, other) && datadir.HasLog(other) {
		all = append(all, fmt.Sprintf("it would use the log in %s instead of %s", other, own))
	}
	becomesLocal := func(from, to config.URLs) bool {
		return !netaddr.OnlyLoopback(from.Strings()...) && netaddr.OnlyLoopback(to.Strings()...)
	}
	if becomesLocal(s.configured.ListenPeerURLs, next.ListenPeerURLs) || becomesLocal(s.configured.ListenClientURLs, next.ListenClientURLs) {
		all = append(all, "it would listen only on localhost, where other machines cannot reach it")
	}
	if next.ForceNewCluster && !s.configured.ForceNewCluster {
		all = append(all, "--force-new-cluster would remove all other members")
	}
	if used, quota := s.space(); next.Requests.Quota() != quota && next.Requests.Quota() > 0 && next.Requests.Quota() <= used {
		all = append(all, "its --quota-backend-bytes would be less than the data, which stops all writes")
	}
	if next.Backup.To == "" && s.archiver != nil {
		all = append(all, "it would have no --backup-to")
	}
	return all
}

func isSameDir(a, b string) bool {
	one, errOne := os.Stat(a)
	other, errOther := os.Stat(b)
	return errOne == nil && errOther == nil && os.SameFile(one, other)
}

// backupRisks checks the backup destination of a member that does not lead. A leader reports its real failures.
func (s *Server) backupRisks(ctx context.Context) []health.Risk {
	status := s.member.Status()
	if _, others := s.otherMembers(); len(others) == 0 || status.Leader == status.Member {
		return nil
	}
	return riskOf(health.BackupsFail, s.archiver.CheckAccess(ctx))
}

// comparedRisks compares this member's quota and backup settings with those of the connected members.
func (s *Server) comparedRisks(ctx context.Context) []health.Risk {
	var theirs []*health.Facts
	_, others := s.otherMembers()
	for _, m := range others {
		if m.Witness || s.member.ReachableSince(m.ID).IsZero() {
			continue
		}
		one, cancel := context.WithTimeout(ctx, reachTimeout)
		f, err := s.member.FactsOf(one, m.ID)
		cancel()
		if err == nil {
			theirs = append(theirs, &f)
		}
	}
	if len(theirs) == 0 {
		return nil
	}
	own := s.member.Facts()
	return own.RisksAmong(theirs, !s.Settings.Replica)
}
