package access

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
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
	"github.com/kvorum/kvorum/internal/certificate"
	"github.com/kvorum/kvorum/internal/loopback"
	"github.com/kvorum/kvorum/internal/pemfile"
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
				instead["endpoints"], instead["cacert"] = endpoint, filepath.Join(dir, "ca.crt")
				instead["cert"], instead["key"] = filepath.Join(dir, "client.crt"), filepath.Join(dir, "client.key")
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "The cluster has no quorum, so it cannot check passwords. Using a certificate instead.\n")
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

// certify writes a certificate for a user to dir, and returns the address of the member on this machine with which to use
// it. It returns "" if there is none, or if it has a quorum.
func certify(ctx context.Context, user, dir, endpoints string) string {
	host, port, err := net.SplitHostPort(strings.TrimPrefix(strings.TrimPrefix(strings.Split(endpoints, ",")[0], "https://"), "http://"))
	if err != nil {
		host, port = "localhost", "2379"
	}
	for _, a := range readableAuthorities() {
		member, err := a.ReadMember()
		if err != nil {
			continue
		}
		for _, peer := range member.PeerURLs {
			u, err := url.Parse(peer)
			if err != nil || host != u.Hostname() && !loopback.Only("http://"+net.JoinHostPort(host, port)) {
				continue // the command asks another machine
			}
			endpoint := "https://" + net.JoinHostPort(u.Hostname(), port)
			roots := x509.NewCertPool()
			roots.AppendCertsFromPEM(a.Certificate())
			if lacksQuorum(ctx, []string{endpoint}, &tls.Config{RootCAs: roots}) && writeClient(a, user, dir) == nil {
				return endpoint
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

// lacksQuorum reports whether the first member that answers cannot confirm a read. An alarm does not count: passwords
// can be checked despite it.
func lacksQuorum(ctx context.Context, endpoints []string, config *tls.Config) bool {
	client := http.Client{
		Timeout:   10 * time.Second, // servers wait for a leader
		Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true},
	}
	for _, endpoint := range endpoints {
		address := strings.TrimPrefix(strings.TrimSpace(endpoint), "https://")
		if strings.Contains(address, "://") { // without TLS, a certificate does not help
			continue
		}
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address+"/health?exclude=NOSPACE&exclude=CORRUPT", nil)
		if err != nil {
			continue
		}
		response, err := client.Do(request)
		if err != nil {
			continue
		}
		defer response.Body.Close()
		var reply struct{ Health string }
		return json.NewDecoder(response.Body).Decode(&reply) == nil && reply.Health == "false"
	}
	return false
}
