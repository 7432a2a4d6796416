package members

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	connection "github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/transport/tlsfiles"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// secure restarts the first member with an additional port for mutual TLS, and returns the URL of that port.
func secure(t *testing.T, c *cluster.Cluster, serverCA, clientCA *authority.Authority) string {
	m, url := c.Members[0], fmt.Sprintf("https://%s:443", cluster.Address(1))
	cert, key := serverCA.Issue(m.Name, func(c *x509.Certificate) { c.IPAddresses[0] = cluster.Address(1).AsSlice() }).Files(t)
	m.Flags = append(m.Flags,
		"--listen-client-urls="+m.URL+","+url, "--cert-file="+cert, "--key-file="+key, "--trusted-ca-file="+clientCA.File())
	m.Restart()
	return url
}

// secureClient returns a function that uses both connections of a new client: that of gRPC and that of HTTP.
func secureClient(t *testing.T, c *cluster.Cluster, url, caFile string, pair authority.Pair) (use func()) {
	cfg := client.Config{Endpoints: []string{url}, Context: c.Network()}
	cert, key := pair.Files(t)
	must(t, tlsfiles.Files{Cert: cert, Key: key, CA: caFile, Warn: func(error) {}}.Apply(&cfg))
	program, err := client.New(cfg)
	must(t, err)
	t.Cleanup(func() { program.Close() })
	return func() {
		t.Helper()
		_, err := program.Get(within(t), "k")
		must(t, err)
		_, err = connection.Of(program.Etcd()).API.Do(within(t), apiclient.Request{Path: "queues"})
		must(t, err)
	}
}

func TestClient_FollowsItsCAFile(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		first := authority.New(t, "first")
		caFile := first.File()
		use := secureClient(t, c, secure(t, c, first, first), caFile, first.Issue("shop"))
		use()
		for range 2 {
			next := authority.New(t, "next")
			must(t, os.WriteFile(caFile, next.PEM, 0o600))
			secure(t, c, next, first)
			use()
		}
	})
}

func TestClientCertificate_IsNotReportedAfterItsRenewal(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ca := authority.New(t, "ca")
		cfg := client.Config{Endpoints: []string{secure(t, c, ca, ca)}, Context: c.Network()}
		cert, key := ca.Issue("shop", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(time.Minute) }).Files(t)
		must(t, tlsfiles.Files{Cert: cert, Key: key, CA: ca.File(), Warn: func(error) {}}.Apply(&cfg))
		p, err := client.New(cfg)
		must(t, err)
		defer p.Close()
		changes := p.Watch(t.Context(), "k")
		held, err := p.Lock(within(t), "l", nil)
		must(t, err)
		defer cluster.KeepRunning(t, "the worker", func(ctx context.Context) error {
			return p.Work(ctx, "q", func(context.Context, client.Job) error { return nil }, &client.WorkOptions{Concurrency: 2})
		})()
		time.Sleep(time.Second)

		for _, issuer := range []*authority.Authority{authority.New(t, "untrusted"), ca} {
			renewed := issuer.Issue("shop")
			must(t, os.WriteFile(cert, renewed.Cert, 0o600))
			must(t, os.WriteFile(key, renewed.Key, 0o600))
			time.Sleep(45 * time.Second)
			must(t, errorOf(p.Put(within(t), "k", "")))
			if r := <-changes; len(r.Events) != 1 || held.Context().Err() != nil {
				t.Errorf("the watch has %v, and the lock %v", r, held.Context().Err())
			}
			if _, out, _ := c.Members[1].User().Try("doctor"); strings.Contains(out, `certificate of "shop"`) == (issuer == ca) {
				t.Errorf("trusted: %v; %s", issuer == ca, out)
			}
		}
	})
}

func TestClientCertificate_IsReportedBeforeItExpires(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ca := authority.New(t, "ca")
		url := secure(t, c, ca, ca)
		old := ca.Issue("shop", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(30 * time.Second) })
		secureClient(t, c, url, ca.File(), old)()
		secureClient(t, c, url, ca.File(), ca.Issue("fresh"))() // short-lived, but not yet due
		time.Sleep(10 * time.Second)
		prints := func(line, pattern string, want bool) {
			t.Helper()
			if _, stdout, stderr := c.Members[1].User().Try(line); regexp.MustCompile(pattern).MatchString(stdout) != want {
				t.Errorf("%s: matches %s: %v\n%s%s", line, pattern, !want, stdout, stderr)
			}
		}
		prints("cert list", fmt.Sprintf(`^0?%X, shop, .*, [23], %s\n.*, fresh, .*\n$`, old.Leaf.SerialNumber, cluster.Address(100)), true)
		prints("doctor", `"shop" expires within a day`, true)
		prints("doctor", `"fresh"`, false)

		r, err := c.HTTP.Get(c.Members[0].URL + "/metrics")
		must(t, err)
		defer r.Body.Close()
		metrics, err := io.ReadAll(r.Body)
		must(t, err)
		if !strings.Contains(string(metrics), `kvorum_client_certificate_expiry_timestamp_seconds{user="shop"}`) {
			t.Error("no metric names the user")
		}

		time.Sleep(25 * time.Second)
		prints("user add root:pw", "created", true)
		prints("user add other:pw", "created", true)
		prints("auth enable", "Enabled", true)
		prints("doctor --user root:pw", `"shop" has expired`, true)
		prints("doctor --user other:pw", "shop", false)
		prints("cert list --user other:pw", "shop", false)
	})
}
