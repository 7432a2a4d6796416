package access

import (
	"context"
	"crypto/tls"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/transport/tlsfiles"
)

// LoginWithoutQuorum implements cli.Hooks.CertificateLogin. It uses the certificate that was given or, on the host of a
// member, issues one as "cert client" does.
func LoginWithoutQuorum(ctx context.Context, g *cli.Globals) *cli.CertificateLogin {
	if g.Cert == "" {
		user, _, _ := strings.Cut(g.User, ":")
		return certify(ctx, user, g.Endpoints)
	}
	// The response only selects how to log in. The command's own request verifies the server.
	cfg := clientv3.Config{TLS: &tls.Config{InsecureSkipVerify: true}}
	err := tlsfiles.Files{Cert: g.Cert, Key: g.Key, Warn: func(error) {}}.Apply(&cfg)
	if err != nil || !lacksQuorum(ctx, g.Endpoints, cfg.TLS) {
		return nil
	}
	return &cli.CertificateLogin{}
}

// certify returns a login with a new certificate for a user. It returns nil if any of the endpoints has a quorum, or
// if their CA is not on this host.
func certify(ctx context.Context, user string, endpoints []string) *cli.CertificateLogin {
	cas := readableCAs(endpoints)
	if len(cas) == 0 {
		return nil
	}
	// No credentials are sent, and certifyAt verifies the server.
	named, quorum := askHealth(ctx, urlsOf(endpoints), &tls.Config{InsecureSkipVerify: true})
	switch {
	case quorum:
		return nil
	case strings.HasPrefix(named, "https://"):
		return certifyAt(ctx, user, cas, func(*certificate.Authority) []string { return []string{named} })
	case named == "" && slices.Equal(endpoints, []string{cli.DefaultEndpoint}):
		return certifyAt(ctx, user, cas, onPortOf("http://"+cli.DefaultEndpoint))
	case named == "" || !netaddr.OnlyLoopback(named):
		return nil
	}
	// A member serves plain text on localhost, and TLS on its own address.
	return certifyAt(ctx, user, cas, onPortOf(named))
}

// certifyAt is certify for the first URL whose server has a certificate of one of the CAs, and no quorum.
func certifyAt(
	ctx context.Context, user string, all []*certificate.Authority, urls func(*certificate.Authority) []string,
) *cli.CertificateLogin {
	for _, a := range all {
		for _, endpoint := range urls(a) {
			if !lacksQuorum(ctx, []string{endpoint}, &tls.Config{RootCAs: rootsOf(a)}) {
				continue
			}
			if config := tlsFor(a, user); config != nil {
				return &cli.CertificateLogin{Endpoint: endpoint, TLS: config}
			}
		}
	}
	return nil
}

// onPortOf returns a function that lists the hosts of a local member as TLS URLs with the port of endpoint.
func onPortOf(endpoint string) func(*certificate.Authority) []string {
	_, port, _ := net.SplitHostPort(strings.TrimPrefix(endpoint, "http://"))
	return func(a *certificate.Authority) (urls []string) {
		member, err := a.ReadMember()
		if err != nil {
			return nil
		}
		for _, peer := range member.PeerURLs {
			if u, err := url.Parse(peer); err == nil {
				urls = append(urls, "https://"+net.JoinHostPort(u.Hostname(), port))
			}
		}
		return urls
	}
}

// urlsOf returns the URLs of endpoints. An endpoint without a scheme has two.
func urlsOf(endpoints []string) (urls []string) {
	for _, endpoint := range endpoints {
		if endpoint = strings.TrimSuffix(strings.TrimSpace(endpoint), "/"); strings.Contains(endpoint, "://") {
			urls = append(urls, endpoint)
		} else {
			urls = append(urls, "https://"+endpoint, "http://"+endpoint)
		}
	}
	return urls
}

// readableCAs returns the CAs of the local members that this user may read.
func readableCAs(endpoints []string) (all []*certificate.Authority) {
	for _, file := range slices.Concat(local.CAFiles(), local.RunningCAFiles(endpoints)) {
		if a, err := certificate.OpenAuthority(filepath.Dir(file)); err == nil {
			all = append(all, a)
		}
	}
	if len(all) == 0 {
		if a, err := new(local.DataFlags).Authority(); err == nil {
			all = append(all, a)
		}
	}
	return all
}

// lacksQuorum reports whether an endpoint responds over TLS, and none has a quorum. Without TLS, a certificate does
// not help.
func lacksQuorum(ctx context.Context, endpoints []string, config *tls.Config) bool {
	urls := slices.DeleteFunc(urlsOf(endpoints), func(u string) bool { return !strings.HasPrefix(u, "https://") })
	responding, quorum := askHealth(ctx, urls, config)
	return responding != "" && !quorum
}

const (
	healthTimeout = 10 * time.Second // a member that has just lost its quorum waits for a read to time out
	othersTimeout = 2 * time.Second  // how long the other members may take once one has reported no quorum
)

// askHealth asks all members at once whether they can confirm a read. If none can, it returns the first URL that has
// responded, or "".
func askHealth(ctx context.Context, urls []string, config *tls.Config) (responding string, quorum bool) {
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	var requests sync.WaitGroup
	replies := make([]cli.Health, len(urls))
	for i, u := range urls {
		requests.Go(func() {
			replies[i], _ = cli.ReadHealth(ctx, u, config, false) // zero if no member responds
			if replies[i].HasQuorum() {
				cancel()
			} else if replies[i].LacksQuorum() {
				time.AfterFunc(othersTimeout, cancel)
			}
		})
	}
	requests.Wait()
	if i := slices.IndexFunc(replies, cli.Health.LacksQuorum); i >= 0 {
		responding = urls[i]
	}
	return responding, slices.ContainsFunc(replies, cli.Health.HasQuorum)
}
