//go:build process

package clients

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A greeter is the example service in one language.
type greeter struct {
	language
	http  cluster.User // its own server
	child *launch.Child
}

func (g *greeter) machine() string {
	return strings.NewReplacer(".", "-", ":", "-").Replace(g.http.Addr())
}

func (g *greeter) get(path string) string {
	return strings.TrimSuffix(g.http.Send("GET "+path, "").Body, "\n")
}

// greeters are the examples, their proxy and their cluster. The connections between these use TLS and a password.
type greeters struct {
	*cluster.Cluster
	root cluster.User

	t       *testing.T
	began   time.Time
	all     []*greeter
	dir     string // the working directory, with the caches
	journal *journal
}

// users are those of the examples and of their proxy, with their grants.
var users = map[string][]string{
	cluster.Application: {
		"readwrite --prefix /greeter/", "readwrite --prefix --lock greeter-", "readwrite --service greeter --queue greeter",
		"read --releases /greeter/config/", "readwrite --reports /greeter/config/",
	},
	"proxy": {proxyGrant},
}

// startGreeters returns when all examples serve the greeting Hello. lastRelease is the number of members that run the last release.
func startGreeters(t *testing.T, languages []language, lastRelease int) *greeters {
	s := newGreeters(t, languages, cluster.Options{LastRelease: lastRelease})
	s.release("Hello", "").Ends(0, "")
	s.start(s.Proxy.URL)
	s.awaitHealthy("Hello")
	return s
}

// newGreeters starts three secure members with further options, and the proxy. It does not start the examples.
func newGreeters(t *testing.T, languages []language, o cluster.Options) *greeters {
	o.Members, o.Secure, o.Grants = 3, true, users[cluster.Application]
	c := cluster.Start(t, o)
	s := &greeters{Cluster: c, root: c.Admin(), t: t, began: time.Now(), dir: t.TempDir(), journal: newJournal(t)}
	s.root.RunAll("role add proxy", "role grant-permission proxy "+proxyGrant, "user add proxy:"+cluster.Password, "user grant-role proxy proxy")
	c.Proxy = c.StartProxy("", "--services-user=proxy:"+cluster.Password)
	run(t, s.dir, "keytool", "-J"+quickStart, "-importcert", "-noprompt", "-file", s.CAFile, "-keystore", trustStore, "-storepass", "public")
	for _, l := range languages {
		s.all = append(s.all, &greeter{language: l, http: cluster.At(t, port.Free(t))})
	}
	return s
}

func (s *greeters) phase(name string) { s.t.Logf("%3.0f s: %s", time.Since(s.began).Seconds(), name) }

// start starts all examples with the URL of their proxy.
func (s *greeters) start(proxyURL string) {
	for _, g := range s.all {
		cmd := g.command(s.dir, g.greeter, g.http.Addr(), proxyURL)
		cmd.Env = append(cmd.Env, "SSL_CERT_FILE="+s.CAFile, "NODE_EXTRA_CA_CERTS="+s.CAFile,
			"JDK_JAVA_OPTIONS=-Djavax.net.ssl.trustStore="+trustStore+" -Djavax.net.ssl.trustStorePassword=public")
		cmd.Stdout = s.journal.file
		g.child = launch.Start(s.t, cmd)
	}
}

// release starts to release a greeting.
func (s *greeters) release(greeting, flags string) *cluster.Command {
	return release(s.root, "/greeter/config/", map[string]string{"greeting": greeting}, flags)
}

func release(u cluster.User, folder string, keys map[string]string, flags string) *cluster.Command {
	document, _ := json.Marshal(keys) // strings always encode
	return u.WithInput(string(document)).Start("apply - " + folder + " --format json --yes --show-values --message test " + flags)
}

// checkExclusion checks G4 for all the work that the examples have done.
func (s *greeters) checkExclusion() {
	for name, tokens := range s.journal.tokens() {
		if !slices.IsSorted(tokens) {
			s.t.Errorf("G4: a holder of %.20s has worked after its successor: tokens %v", name, slices.Compact(tokens))
		}
	}
}

func (s *greeters) awaitGreeting(want string) {
	s.t.Helper()
	for _, g := range s.all {
		wait.For(s.t, fmt.Sprintf("%s to use the greeting %.20q", g.name, want), func() bool { return g.get("/") == want })
	}
}

func (s *greeters) awaitReports(status string) {
	s.t.Helper()
	s.root.AwaitMatch("GET machines?prefix=/greeter/config/", `("status":"`+status+`".*){3}`)
}

func (s *greeters) resolvesAll(g *greeter) bool {
	found := strings.Fields(g.get("/instances"))
	isMissing := func(other *greeter) bool { return !slices.Contains(found, other.http.Addr()) }
	return len(found) == len(s.all) && !slices.ContainsFunc(s.all, isMissing)
}

// awaitHealthy checks G8 and G9.
func (s *greeters) awaitHealthy(greeting string) {
	s.t.Helper()
	s.awaitGreeting(greeting)
	s.awaitReports("current")
	s.root.AwaitMatch("GET services/greeter", `("status":"passing".*){3}`)
	for _, g := range s.all {
		wait.For(s.t, g.name+" to resolve all instances", func() bool { return s.resolvesAll(g) })
	}
}

// request makes an example put a key and add a job.
func (s *greeters) request(g *greeter, name string) {
	if r := g.http.Send("POST /"+name, ""); r.Status != 200 {
		s.t.Errorf("G7: %s responds with %d %s", g.name, r.Status, r.Body)
	}
}
