package access

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/cmd/kvorum/internal/local"
	"github.com/kvorum/kvorum/internal/base/certificate"
	"github.com/kvorum/kvorum/internal/base/loopback"
	"github.com/kvorum/kvorum/internal/base/pemfile"
	"github.com/kvorum/kvorum/internal/cli"
)

// LoginWithoutQuorum implements cli.Hooks.CertificateLogin. It uses the certificate that was given or, on the host of a
// member, issues one as "cert client" does.
func LoginWithoutQuorum(ctx context.Context, g *cli.Globals) *cli.CertificateLogin {
	if g.Cert == "" {
		user, _, _ := strings.Cut(g.User, ":")
		return certify(ctx, user, g.Endpoints)
	}
	// The response only selects how to log in. The command's own request verifies the server.
	config, err := pemfile.Client(&tls.Config{InsecureSkipVerify: true}, g.Cert, g.Key, "", func(error) {})
	if err != nil || !lacksQuorum(ctx, g.Endpoints, config) {
		return nil
	}
	return &cli.CertificateLogin{}
}

// certify returns a login with a new certificate for a user. It returns nil if the member at the endpoints has a quorum,
// or if its CA is not on this host.
func certify(ctx context.Context, user string, endpoints []string) *cli.CertificateLogin {
	cas := readableCAs()
	if len(cas) == 0 {
		return nil
	}
	named := firstResponding(ctx, endpoints)
	switch {
	case strings.HasPrefix(named, "https://"):
		return certifyAt(ctx, user, cas, func(*certificate.Authority) []string { return []string{named} })
	case named == "" && slices.Equal(endpoints, []string{cli.DefaultEndpoint}):
		return certifyAt(ctx, user, cas, onPortOf("http://"+cli.DefaultEndpoint))
	case named == "" || !loopback.Only(named):
		return nil
	}
	// A member serves plain text on localhost and TLS on its own address, but so may a member of another cluster. Both
	// checks wait for a leader, so they run concurrently.
	lacks := make(chan bool, 1)
	go func() { lacks <- unhealthy(ctx, []string{named}, nil) }()
	login := certifyAt(ctx, user, cas, onPortOf(named))
	if !<-lacks {
		return nil
	}
	return login
}

// certifyAt is certify for the first URL whose server has a certificate of one of the CAs, and no quorum.
func certifyAt(
	ctx context.Context, user string, all []*certificate.Authority, urls func(*certificate.Authority) []string,
) *cli.CertificateLogin {
	for _, a := range all {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(a.Certificate())
		for _, endpoint := range urls(a) {
			if !lacksQuorum(ctx, []string{endpoint}, &tls.Config{RootCAs: roots}) {
				continue
			}
			if own, err := issueClient(a, user); err == nil {
				config := &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}}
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

// firstResponding returns the first endpoint that responds, as a URL, or "".
func firstResponding(ctx context.Context, endpoints []string) string {
	// No credentials are sent, and the caller verifies the server.
	client := newClient(&tls.Config{InsecureSkipVerify: true}, 5*time.Second)
	for _, endpoint := range endpoints {
		endpoint = strings.TrimSuffix(strings.TrimSpace(endpoint), "/")
		urls := []string{"https://" + endpoint, "http://" + endpoint}
		if strings.Contains(endpoint, "://") {
			urls = []string{endpoint}
		}
		for _, u := range urls {
			if response, err := get(ctx, client, u+"/version"); err == nil {
				response.Body.Close()
				return u
			}
		}
	}
	return ""
}

// readableCAs returns the CAs of the local members that this user may read.
func readableCAs() (all []*certificate.Authority) {
	for _, file := range local.CAFiles() {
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

// issueClient returns a short-lived certificate, whose key stays in memory.
func issueClient(a *certificate.Authority, user string) (tls.Certificate, error) {
	cert, key, err := a.IssueClient(user, time.Now(), time.Hour)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// lacksQuorum is unhealthy for the endpoints that can use TLS. Without it, a certificate does not help.
func lacksQuorum(ctx context.Context, endpoints []string, config *tls.Config) bool {
	var urls []string
	for _, endpoint := range endpoints {
		if address := strings.TrimPrefix(strings.TrimSpace(endpoint), "https://"); !strings.Contains(address, "://") {
			urls = append(urls, "https://"+address)
		}
	}
	return unhealthy(ctx, urls, config)
}

// unhealthy reports whether the first member that responds cannot confirm a read. An alarm does not count: passwords
// can be checked despite it.
func unhealthy(ctx context.Context, urls []string, config *tls.Config) bool {
	client := newClient(config, 10*time.Second) // servers wait for a leader
	for _, u := range urls {
		response, err := get(ctx, client, u+"/health?exclude=NOSPACE&exclude=CORRUPT")
		if err != nil {
			continue
		}
		defer response.Body.Close()
		var reply struct{ Health string }
		return json.NewDecoder(response.Body).Decode(&reply) == nil && reply.Health == "false"
	}
	return false
}

func newClient(config *tls.Config, timeout time.Duration) *http.Client {
	return &http.Client{Timeout: timeout, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
}

func get(ctx context.Context, client *http.Client, url string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	return client.Do(request)
}
