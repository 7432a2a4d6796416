//go:build process

package services

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/test/internal/cluster"
	"github.com/kvorum/kvorum/test/port"
)

// A greeter is the example service in one language.
type greeter struct {
	language string
	args     []string
	exitCode int // after SIGTERM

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
	all     []*greeter
	dir     string // the working directory, with the caches
	journal *journal
}

// newGreeters starts the cluster, and builds the examples.
func newGreeters(t *testing.T) *greeters {
	for _, program := range []string{"python3", "node", "java", "javac", "keytool"} {
		if _, err := exec.LookPath(program); err != nil {
			testenv.Missing(t, "%v", err)
		}
	}
	c := cluster.Start(t, cluster.Options{Members: 3, Secure: true, Proxy: true, Grants: []string{
		"readwrite --prefix /greeter/", "readwrite --prefix --lock greeter-", "readwrite --service greeter --queue greeter",
		"read --releases /greeter/config/", "readwrite --reports /greeter/config/",
	}})
	s := &greeters{Cluster: c, root: c.Admin(), t: t, dir: t.TempDir(), journal: newJournal(t)}
	for _, language := range []string{"python", "node", "java"} {
		if err := os.CopyFS(s.dir, os.DirFS("../../examples/"+language)); err != nil {
			t.Fatal(err)
		}
	}
	const quickStart = "-XX:TieredStopAtLevel=1"
	cluster.Launch(t, s.command("javac", "-J"+quickStart, "Greeter.java")).Ends(0, "")
	cluster.Launch(t, s.command("keytool", "-importcert", "-noprompt", "-file", s.CAFile, "-keystore", "ca.p12", "-storepass", "public")).Ends(0, "")
	s.all = []*greeter{
		{language: "Python", args: []string{"python3", "greeter.py"}},
		{language: "Node", args: []string{"node", "greeter.mjs"}},
		{language: "Java", exitCode: 143, args: []string{
			"java", quickStart, "-Djavax.net.ssl.trustStore=ca.p12", "-Djavax.net.ssl.trustStorePassword=public", "Greeter",
		}},
	}
	for _, g := range s.all {
		g.http = cluster.At(t, port.Free(t))
	}
	return s
}

func (s *greeters) command(args ...string) *exec.Cmd {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = s.dir
	return cmd
}

// start starts all examples with the URL of their proxy.
func (s *greeters) start(proxyURL string) {
	for _, g := range s.all {
		cmd := s.command(slices.Concat(g.args, []string{g.http.Addr(), proxyURL})...)
		cmd.Env = append(os.Environ(), "KVORUM_USER="+cluster.Application+":"+cluster.Password, "SSL_CERT_FILE="+s.CAFile, "NODE_EXTRA_CA_CERTS="+s.CAFile)
		cmd.Stdout = s.journal.file
		g.child = launch.Start(s.t, cmd)
	}
}

// startLossyRelay returns the URL of a relay to the proxy. It drops every second response to a successful put or enqueue.
func (s *greeters) startLossyRelay() string {
	relay := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: s.Proxy.Addr})
	relay.Transport = &http.Transport{TLSClientConfig: s.TLS()}
	relay.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	var dropped sync.Map // the paths whose last response was dropped
	relay.ModifyResponse = func(r *http.Response) error {
		path := r.Request.URL.Path
		if r.StatusCode >= 300 || (path != "/api/v1/kv" && path != "/api/v1/queues/greeter") {
			return nil
		}
		if _, isRepetition := dropped.LoadAndDelete(path); isRepetition {
			return nil
		}
		dropped.Store(path, true)
		return http.ErrAbortHandler
	}
	server := httptest.NewUnstartedServer(relay)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{s.CA.Issue("relay").TLS(s.t)}}
	server.StartTLS()
	s.t.Cleanup(server.Close)
	return server.URL
}

// release starts to release a greeting.
func (s *greeters) release(greeting, flags string) *cluster.Command {
	document, _ := json.Marshal(map[string]string{"greeting": greeting}) // strings always encode
	return s.root.WithInput(string(document)).Start("apply - /greeter/config/ --format json --yes --message test " + flags)
}

// A journal is the standard output of all examples. It stands for a resource outside the store, which no fence protects.
// Each step of a job appends a line "greeter-NAME:TOKEN LETTER".
type journal struct {
	t    *testing.T
	file *os.File

	offset int64 // of the first line that is not in parsed
	parsed map[string][]int
}

func newJournal(t *testing.T) *journal {
	file, err := os.OpenFile(filepath.Join(t.TempDir(), "journal"), os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	return &journal{t: t, file: file, parsed: map[string][]int{}}
}

// takeOver records that the test holds the lock or the job of a name, so that any later step violates exclusion.
func (j *journal) takeOver(name string) {
	if _, err := fmt.Fprintf(j.file, "greeter-%s:%d -\n", name, math.MaxInt); err != nil {
		j.t.Error(err)
	}
}

// tokens returns the token of each step, by name.
func (j *journal) tokens() map[string][]int {
	text, err := io.ReadAll(io.NewSectionReader(j.file, j.offset, math.MaxInt32))
	if err != nil {
		j.t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if !strings.HasSuffix(line, "\n") {
			break
		}
		j.offset += int64(len(line))
		fence, _, _ := strings.Cut(line, " ")
		name, number, _ := strings.Cut(strings.TrimPrefix(fence, "greeter-"), ":")
		token, err := strconv.Atoi(number)
		if err != nil {
			j.t.Fatalf("the journal has the line %q", line)
		}
		j.parsed[name] = append(j.parsed[name], token)
	}
	return maps.Clone(j.parsed)
}

// holders returns the tokens under which a name was worked on, in the order of the work.
func (j *journal) holders(name string) []int { return slices.Compact(slices.Clone(j.tokens()[name])) }
