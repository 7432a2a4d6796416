package config

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/system/timeparse"
)

const (
	electionMax       = 50 * time.Second
	bcryptCostDefault = 10
	bcryptCostMin     = 4
	bcryptCostMax     = 31
	progressMin       = 100 * time.Millisecond
	requestBytesWarn  = 10 << 20 // a larger request delays all others noticeably
)

// derive fills in the settings that depend on others, and rejects invalid
// combinations.
func (p *parser) derive(s *Server) error {
	var homeErr error
	if s.DataDir == "" {
		s.DataDir, homeErr = p.home(s.Name)
	}
	if s.Requests.BcryptCost < bcryptCostMin || s.Requests.BcryptCost > bcryptCostMax {
		p.note(slog.LevelWarn, "--bcrypt-cost=%d is outside %d to %d; using %d", s.Requests.BcryptCost, bcryptCostMin, bcryptCostMax, bcryptCostDefault)
		s.Requests.BcryptCost = bcryptCostDefault
	}
	if s.WatchProgressNotifyInterval < progressMin {
		p.note(slog.LevelWarn, "--watch-progress-notify-interval=%v is too short; using %v", s.WatchProgressNotifyInterval, progressMin)
		s.WatchProgressNotifyInterval = progressMin
	}
	if s.Requests.MaxRequestBytes > requestBytesWarn {
		p.note(slog.LevelWarn, "--max-request-bytes=%d allows requests that delay all others; at most %d is recommended", s.Requests.MaxRequestBytes, requestBytesWarn)
	}
	if s.EtcdLayout && !p.isGiven("auto-compaction-when-full") {
		s.AutoCompaction.WhenFull = false
	}
	p.checkLog(s)
	p.dropUnverifiableCertAuth(&s.ClientTLS, "")
	p.dropUnverifiableCertAuth(&s.PeerTLS, "peer-")
	return errors.Join(
		homeErr,
		p.deriveCluster(s),
		s.AutoCompaction.derive(),
		s.checkTiming(),
		s.checkReplica(),
		p.checkListeners(s),
		s.checkTLS(),
		s.FeatureGates.check(),
		p.checkUnmet(s),
	)
}

// deriveCluster fills in the advertised addresses and the initial cluster where
// they are not given.
func (p *parser) deriveCluster(s *Server) error {
	var errs []error
	byToken := s.Discovery.Token != "" || len(s.Discovery.Endpoints) > 0
	if byToken && (s.Discovery.Token == "" || len(s.Discovery.Endpoints) == 0) {
		errs = append(errs, errors.New("config: --discovery-token and --discovery-endpoints must be set together"))
	}
	if strings.Contains(strings.Join(s.Discovery.Endpoints, ","), "@") {
		errs = append(errs, errors.New("config: --discovery-endpoints contains a user name: use --discovery-user instead"))
	}
	if strings.Contains(strings.Join(s.Follow.Endpoints, ","), "@") {
		errs = append(errs, errors.New("config: --follow contains a user name: use --follow-user instead"))
	}
	var sources []string // flags that define the initial members
	for _, source := range []struct {
		flag string
		used bool
	}{
		{"--initial-cluster", len(s.InitialCluster) > 0},
		{"--discovery-endpoints", byToken},
		{"--discovery-srv", s.Discovery.SRV != ""},
		{"--join", len(s.Join) > 0},
	} {
		if source.used {
			sources = append(sources, source.flag)
		}
	}
	if len(sources) > 1 {
		errs = append(errs, fmt.Errorf("config: %s cannot be used together: each defines the members of the cluster", strings.Join(sources, " and ")))
	}

	if s.InitialClusterState == "auto" && len(s.Join) < 2 {
		errs = append(errs, errors.New("config: --initial-cluster-state=auto requires --join with the peer addresses of all initial members, including this one"))
	}

	p.derivePeerTLS(s)
	if err := p.deriveAddresses(s); err != nil {
		errs = append(errs, err)
	}
	s.ClientTLS.Cluster = s.PeerTLS.Cluster && !s.ClientTLS.certified() &&
		slices.ContainsFunc(slices.Concat(s.ListenClientURLs, s.ListenClientHTTPURLs, s.ListenMetricsURLs), isSecure)
	if len(s.InitialAdvertisePeerURLs) == 0 {
		own, err := p.advertisedPeers(s)
		if err != nil {
			errs = append(errs, err)
		}
		s.InitialAdvertisePeerURLs = own
	}
	if len(sources) == 0 {
		s.InitialCluster = InitialCluster{{s.Name, s.InitialAdvertisePeerURLs.Strings()}}
	}
	if s.Name == "default" && len(s.InitialCluster) > 1 {
		p.note(slog.LevelWarn, "the name of this member is \"default\": set a different --name for each member of the cluster")
	}

	// etcd requires this of flags and variables, but not of a file.
	if g, ok := p.given["listen-client-urls"]; ok && g.rank != rankFile && !p.isGiven("advertise-client-urls") {
		errs = append(errs, errors.New("--advertise-client-urls is required when --listen-client-urls is set explicitly"))
	}
	return errors.Join(errs...)
}

// derivePeerTLS decides whether members use certificates that the cluster makes itself: for https URLs without another
// certificate, and by default. The members that bootstrap a cluster together have such certificates only if they are
// given its CA in advance.
//
// By default, no other machine reaches the peer port, which accepts members with and without TLS.
func (p *parser) derivePeerTLS(s *Server) {
	if !slices.ContainsFunc([]string{
		"listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster", "discovery-token", "discovery-srv",
		"peer-cert-file", "peer-auto-tls",
	}, p.isGiven) {
		s.PeerTLS.ByDefault = !p.clearByDefault && len(s.Join) == 0
		switch {
		case s.JoinToken != "" || s.AuthorityFile != "" || s.Host != "":
			secure(s.ListenPeerURLs)
		case s.PeerTLS.ByDefault:
			s.InitialAdvertisePeerURLs = slices.Clone(s.ListenPeerURLs)
			secured := slices.Clone(s.ListenPeerURLs)
			secure(secured)
			s.ListenPeerURLs = slices.Concat(s.ListenPeerURLs, secured)
		}
	}
	alone := len(s.InitialCluster) <= 1 && s.Discovery.Token == "" && s.Discovery.SRV == ""
	hasCommonCA := alone || s.AuthorityFile != ""
	s.PeerTLS.Cluster = hasCommonCA && !s.PeerTLS.certified() && slices.ContainsFunc(s.ListenPeerURLs, isSecure)
}

// certified reports whether the settings name a certificate.
func (t TLS) certified() bool { return t.Auto || t.CertFile != "" }

func isSecure(u url.URL) bool { return u.Scheme == "https" || u.Scheme == "unixs" }

func secure(urls URLs) {
	for i := range urls {
		urls[i].Scheme = "https"
	}
}

// advertisedPeers returns the peer URLs to advertise: those in the initial
// cluster, or else those that the member listens on.
func (p *parser) advertisedPeers(s *Server) (URLs, error) {
	if seed, ok := s.InitialCluster.Seed(s.Name); ok {
		return ParseURLs(seed.PeerURLs)
	}
	own := slices.Clone(s.ListenPeerURLs)
	for i := range own {
		if ip := net.ParseIP(own[i].Hostname()); ip == nil || !ip.IsUnspecified() {
			continue
		}
		host, err := p.address()
		if err != nil && s.hasData() {
			// The cluster has recorded the address of this member, and never replaces it by a loopback address.
			own[i].Host = net.JoinHostPort("localhost", own[i].Port())
			p.note(slog.LevelInfo, "this machine has no default route, so the member keeps its recorded peer address")
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("config: cannot determine the address of this machine: set --initial-advertise-peer-urls: %w", err)
		}
		own[i].Host = net.JoinHostPort(host, own[i].Port())
		p.note(slog.LevelInfo, "advertising %s to other members; use --initial-advertise-peer-urls to change that", own[i].String())
	}
	return ParseURLs(own.Strings())
}

// hasData reports whether the data directory belongs to a member already.
func (s *Server) hasData() bool {
	_, err := os.Stat(filepath.Join(datadir.Find(s.DataDir), datadir.Identity))
	return err == nil
}

func (a *AutoCompaction) derive() error {
	n, err := strconv.ParseInt(a.Retention, 10, 64)
	whole := err == nil
	switch {
	case a.Mode == "revision" && whole && n >= 0:
		a.Revisions = n
		return nil
	case a.Mode == "revision":
		return fmt.Errorf("config: --auto-compaction-retention=%s: must be a number of revisions with --auto-compaction-mode=revision", a.Retention)
	case whole && n >= 0 && n <= int64(200*365*24):
		a.Period = time.Duration(n) * time.Hour
		return nil
	}
	if a.Period, err = timeparse.ParseWithUnit(a.Retention); err != nil || a.Period < 0 {
		return fmt.Errorf("config: --auto-compaction-retention=%s: must be a number of hours, or a duration such as 30m", a.Retention)
	}
	return nil
}

func (s *Server) checkTiming() error {
	if s.ElectionTimeout < 5*s.HeartbeatInterval {
		return fmt.Errorf("config: --election-timeout=%v must be at least five times --heartbeat-interval=%v, so that a late heartbeat does not cause an election",
			s.ElectionTimeout, s.HeartbeatInterval)
	}
	if s.ElectionTimeout > electionMax {
		return fmt.Errorf("config: --election-timeout=%v must be at most %v", s.ElectionTimeout, electionMax)
	}
	return nil
}

func (p *parser) checkListeners(s *Server) error {
	var errs []error
	for _, l := range []struct {
		flag  string
		urls  URLs
		tls   TLS
		files string
		risk  string // the consequence of serving without TLS, for the warning
	}{
		{"listen-peer-urls", s.ListenPeerURLs, s.PeerTLS,
			"--peer-cert-file and --peer-key-file, bootstrap the cluster with one member and let the others --join it with a token, or start all with the same --authority-file",
			"every host that reaches it can join the cluster and read all data"},
		{"listen-client-urls", s.ListenClientURLs, s.ClientTLS, "--cert-file and --key-file, or --auto-tls",
			"data and passwords can be read on the network"},
		{"listen-client-http-urls", s.ListenClientHTTPURLs, s.ClientTLS, "--cert-file and --key-file, or --auto-tls",
			"data and passwords can be read on the network"},
		{"listen-metrics-urls", s.ListenMetricsURLs, s.ClientTLS, "", ""},
	} {
		if len(l.urls) == 0 && l.files != "" && l.flag != "listen-client-http-urls" && !(s.Witness && l.flag == "listen-client-urls") {
			errs = append(errs, fmt.Errorf("config: --%s is empty: set at least one URL", l.flag))
		}
		hasKeyPair := l.tls.CertFile != "" && l.tls.KeyFile != ""
		certified := l.tls.Auto || l.tls.Cluster || hasKeyPair
		for _, u := range l.urls {
			secure := isSecure(u)
			switch {
			case secure && !certified && l.files == "":
				// etcd's text.
				errs = append(errs, fmt.Errorf("client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url %q", u.String()))
			case secure && !certified:
				errs = append(errs, fmt.Errorf("config: --%s=%s requires a certificate: set %s", l.flag, u.String(), l.files))
			case !secure && certified && !l.tls.Cluster && l.files != "":
				p.note(slog.LevelWarn, "--%s=%s is not encrypted although a certificate is set; use %s to encrypt it", l.flag, u.String(), u.Scheme+"s://")
			case !secure && l.risk != "" && u.Scheme == "http" && !netaddr.OnlyLoopback(u.String()):
				p.note(slog.LevelWarn, "--%s=%s is not encrypted: %s; use https://", l.flag, u.String(), l.risk)
			}
			if host := u.Hostname(); u.Scheme[0] == 'h' && host != "localhost" && net.ParseIP(host) == nil {
				errs = append(errs, fmt.Errorf("config: --%s=%s: expected IP in URL for binding (%s): use an IP address or localhost; host names are only valid in advertised URLs",
					l.flag, u.String(), u.String()))
			}
		}
	}
	for _, a := range []struct {
		flag string
		urls URLs
	}{
		{"initial-advertise-peer-urls", s.InitialAdvertisePeerURLs},
		{"advertise-client-urls", s.AdvertiseClientURLs},
	} {
		for _, u := range a.urls {
			if u.Scheme[0] != 'h' {
				continue
			}
			if u.Hostname() == "" {
				errs = append(errs, fmt.Errorf("config: --%s=%s has no host name or IP address", a.flag, u.String()))
			} else if ip := net.ParseIP(u.Hostname()); ip != nil && ip.IsUnspecified() {
				p.note(slog.LevelWarn, "--%s=%s cannot be reached from other machines: use an address of this machine", a.flag, u.String())
			}
		}
	}
	return errors.Join(errs...)
}

// dropUnverifiableCertAuth ignores --client-cert-auth on a port with a self-signed certificate and no CA, as etcd does.
// prefix is that of the port's flags.
func (p *parser) dropUnverifiableCertAuth(t *TLS, prefix string) {
	verifies := t.TrustedCAFile != "" || len(t.AllowedCNs)+len(t.AllowedHostnames) > 0
	if t.ClientCertAuth && t.Auto && t.CertFile == "" && !verifies {
		t.ClientCertAuth = false
		p.note(slog.LevelWarn, "--%sclient-cert-auth has no effect with --%[1]sauto-tls, as in etcd: the port accepts "+
			"callers without a certificate. To verify them, set --%[1]scert-file, --%[1]skey-file and --%[1]strusted-ca-file", prefix)
	}
}

func (s *Server) checkTLS() error {
	var errs []error
	for _, side := range []struct {
		prefix string // prefix of the flag names
		tls    TLS
	}{{"", s.ClientTLS}, {"peer-", s.PeerTLS}} {
		t := side.tls
		pair := func(cert, key, certFlag, keyFlag string) {
			if (cert == "") != (key == "") {
				errs = append(errs, fmt.Errorf("config: --%s and --%s must be set together", side.prefix+certFlag, side.prefix+keyFlag))
			}
		}
		pair(t.CertFile, t.KeyFile, "cert-file", "key-file")
		pair(t.ClientCertFile, t.ClientKeyFile, "client-cert-file", "client-key-file")
		if t.ClientCertAuth && t.TrustedCAFile == "" && !t.Cluster && len(t.AllowedCNs)+len(t.AllowedHostnames) == 0 {
			errs = append(errs, fmt.Errorf("config: --%sclient-cert-auth alone would accept a certificate of any public CA: set --%[1]strusted-ca-file", side.prefix))
		}
		if len(t.AllowedCNs) > 0 && len(t.AllowedHostnames) > 0 {
			prefix := side.prefix
			if prefix == "" {
				prefix = "client-"
			}
			errs = append(errs, fmt.Errorf("config: --%scert-allowed-cn and --%[1]scert-allowed-hostname cannot be used together", prefix))
		}
	}
	for _, rule := range []struct {
		flag  string
		given bool
	}{
		{"peer-trusted-ca-file", s.PeerTLS.TrustedCAFile != ""},
		{"peer-cert-allowed-cn", len(s.PeerTLS.AllowedCNs) > 0},
		{"peer-cert-allowed-hostname", len(s.PeerTLS.AllowedHostnames) > 0},
		{"peer-crl-file", s.PeerTLS.CRLFile != ""},
	} {
		if rule.given && s.PeerTLS.Cluster {
			errs = append(errs, fmt.Errorf("config: --%s requires --peer-cert-file and --peer-key-file: without them, the cluster issues the certificates of its members", rule.flag))
		}
	}
	if s.TLSMax != 0 && s.TLSMin > s.TLSMax {
		errs = append(errs, fmt.Errorf("config: --tls-min-version=%v is greater than --tls-max-version=%v", s.TLSMin, s.TLSMax))
	}
	if s.TLSMin == tlsVersions["TLS1.3"] && len(s.CipherSuites) > 0 {
		errs = append(errs, errors.New("config: --cipher-suites applies to TLS 1.2 only and cannot be used with --tls-min-version=TLS1.3"))
	}
	return errors.Join(errs...)
}

func (p *parser) checkLog(s *Server) {
	isFile := func(out string) bool {
		return !slices.Contains([]string{"default", "stderr", "stdout", "systemd/journal"}, out)
	}
	if s.Log.Rotate && !slices.ContainsFunc(s.Log.Outputs, isFile) {
		p.note(slog.LevelWarn, "--enable-log-rotation has no effect, because --log-outputs names no file")
	}
}
