package access

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/cmd/kvorum/internal/local"
	"github.com/kvorum/kvorum/internal/base/certificate"
	"github.com/kvorum/kvorum/internal/base/loopback"
	"github.com/kvorum/kvorum/internal/base/pemfile"
)

// LoginWithoutQuorum lets an administrator see which members are down. Without a quorum, no password can be checked. So these
// commands use only the certificate that was given or, on the machine of a member, make one as "cert client" does.
func LoginWithoutQuorum(root *cobra.Command) {
	for _, name := range []string{"doctor", "status"} {
		cmd, _, err := root.Find([]string{name})
		if err != nil {
			panic("the root has no command " + name)
		}
		run := cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			flags := cmd.Root().PersistentFlags()
			user, _, _ := strings.Cut(flagOrVariable(flags, "user"), ":")
			if user == "" {
				return run(cmd, args)
			}
			endpoints := flagOrVariable(flags, "endpoints")
			instead := map[string]string{"user": "", "password": ""}
			if cert := flagOrVariable(flags, "cert"); cert != "" {
				// Only the next request, which verifies the server, depends on what it says.
				config, err := pemfile.Client(&tls.Config{InsecureSkipVerify: true}, cert, flagOrVariable(flags, "key"), "", func(error) {})
				if err != nil || !lacksQuorum(cmd.Context(), strings.Split(endpoints, ","), config) {
					return run(cmd, args)
				}
			} else {
				dir, err := os.MkdirTemp("", "kvorum-")
				if err != nil {
					return run(cmd, args)
				}
				defer os.RemoveAll(dir)
				endpoint := certify(cmd.Context(), user, dir, endpoints)
				if endpoint == "" {
					return run(cmd, args)
				}
				list := flags.Lookup("endpoints")
				list.Changed = true
				if err := list.Value.(pflag.SliceValue).Replace([]string{endpoint}); err != nil { // Set would append
					return err
				}
				instead["cacert"] = filepath.Join(dir, "ca.crt")
				instead["cert"], instead["key"] = filepath.Join(dir, "client.crt"), filepath.Join(dir, "client.key")
			}
			cmd.PrintErrln("The member reaches no quorum, so it cannot check passwords. Using a certificate instead.")
			for name, value := range instead {
				if err := flags.Set(name, value); err != nil {
					return err
				}
			}
			return run(cmd, args)
		}
	}
}

// flagOrVariable returns the value of a flag of all client commands.
func flagOrVariable(flags *pflag.FlagSet, name string) string {
	f := flags.Lookup(name)
	for _, prefix := range []string{"KVORUM_", "ETCDCTL_"} {
		if value := os.Getenv(prefix + strings.ToUpper(name)); value != "" && !f.Changed {
			return value
		}
	}
	return strings.Trim(f.Value.String(), "[]") // of a list
}

// defaultEndpoint is the endpoint of a command that names none.
const defaultEndpoint = "127.0.0.1:2379"

// certify writes a certificate for a user to dir, and returns the URL with which to use it. It returns "" if the member
// at the endpoints has a quorum, or if its CA is not on this machine.
func certify(ctx context.Context, user, dir, endpoints string) string {
	authorities := readableAuthorities()
	if len(authorities) == 0 {
		return ""
	}
	named := firstResponding(ctx, strings.Split(endpoints, ","))
	switch {
	case strings.HasPrefix(named, "https://"):
		return certifyAt(ctx, user, dir, authorities, func(*certificate.Authority) []string { return []string{named} })
	case named == "" && endpoints == defaultEndpoint:
		return certifyAt(ctx, user, dir, authorities, onPortOf("http://"+defaultEndpoint))
	case named == "" || !loopback.Only(named):
		return ""
	}
	// A member serves plain text on localhost and TLS on its own address, but so may a member of another cluster. Both
	// checks wait for a leader, so they run concurrently.
	lacks := make(chan bool, 1)
	go func() { lacks <- unhealthy(ctx, []string{named}, nil) }()
	if endpoint := certifyAt(ctx, user, dir, authorities, onPortOf(named)); <-lacks {
		return endpoint
	}
	return ""
}

// certifyAt is certify for the first URL whose server has a certificate of one of the CAs, and no quorum.
func certifyAt(
	ctx context.Context, user, dir string, all []*certificate.Authority, urls func(*certificate.Authority) []string,
) string {
	for _, a := range all {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(a.Certificate())
		for _, endpoint := range urls(a) {
			if lacksQuorum(ctx, []string{endpoint}, &tls.Config{RootCAs: roots}) && writeClient(a, user, dir) == nil {
				return endpoint
			}
		}
	}
	return ""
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

// readableAuthorities returns those of the members on this machine.
func readableAuthorities() (all []*certificate.Authority) {
	for _, file := range local.Authorities() {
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

func writeClient(a *certificate.Authority, user, dir string) error {
	cert, key, err := a.IssueClient(user, time.Now(), time.Hour)
	for name, data := range map[string][]byte{"client.crt": cert, "client.key": key, "ca.crt": a.Certificate()} {
		if err == nil {
			err = createFile(filepath.Join(dir, name), data, 0o600)
		}
	}
	return err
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
