//go:build process

package services

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/kvorum/kvorum/internal/recipe/services"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/internal/harness"
	"github.com/kvorum/kvorum/test/port"
	"github.com/kvorum/kvorum/test/wait"
)

// backendEnv makes the test binary an HTTP server on the address that it contains. The server exits at once on
// SIGTERM, without finishing its requests.
const backendEnv = "TEST_BACKEND"

func TestMain(m *testing.M) {
	if addr := os.Getenv(backendEnv); addr != "" {
		panic(http.ListenAndServe(addr, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, os.Getpid())
		})))
	}
	m.Run()
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// program is a process that ends with the test.
type program struct {
	*launch.Child
	t *testing.T
}

func start(t *testing.T, cmd *exec.Cmd) *program {
	t.Helper()
	return &program{launch.Start(t, cmd), t}
}

func (p *program) signal(s os.Signal) { p.Signal(s) }

func (p *program) text() string { return p.Log.String() }

func (p *program) prints(text string) { p.t.Helper(); p.AwaitOutput(p.t, text) }

func (p *program) exit() int { p.t.Helper(); return p.ExitCode(p.t) }

// node is a member or a proxy, as seen by one client.
type node struct {
	t         *testing.T
	addr, dns string
	header    http.Header
}

const anyDNSPort = "--listen-dns=127.0.0.1:0"

var dnsLine = regexp.MustCompile(`"serving DNS","address":"([^"]+)"`)

func dnsAddress(t *testing.T, log func() string) string {
	wait.For(t, "the DNS address", func() bool { return dnsLine.MatchString(log()) })
	return dnsLine.FindStringSubmatch(log())[1]
}

func startMember(t *testing.T, flags ...string) (*process.Server, node) {
	s := process.Start(t, process.Options{Flags: append(flags, anyDNSPort, "--bcrypt-cost=4")})
	return s, node{t: t, addr: s.ClientAddr, dns: dnsAddress(t, s.Log)}
}

func (n node) startProxy(flags ...string) node {
	addr := port.Free(n.t)
	p := n.start(append([]string{"proxy", "--listen-addr=" + addr, anyDNSPort}, flags...)...)
	p.prints("started gRPC proxy")
	return node{t: n.t, addr: addr, dns: dnsAddress(n.t, p.text)}
}

// start starts kvorum with n as its endpoint.
func (n node) start(args ...string) *program {
	cmd := exec.Command(process.Binary(n.t), slices.Insert(slices.Clone(args), 1, "--endpoints="+n.addr)...)
	cmd.Args[0] = "kvorum"
	return start(n.t, cmd)
}

// run runs kvorum, which must succeed, and returns its output. The arguments are separated by spaces.
func (n node) run(args string) string {
	n.t.Helper()
	p := n.start(strings.Fields(args + " --command-timeout=1m --dial-timeout=1m")...)
	if code := p.exit(); code != 0 {
		n.t.Fatalf("kvorum %s: exit code %d", args, code)
	}
	return p.text()
}

// register runs a backend under "kvorum register web", and returns its address.
func (n node) register(id string, flags ...string) (p *program, addr string) {
	addr = port.Free(n.t)
	self, err := os.Executable()
	must(n.t, err)
	return n.start(slices.Concat([]string{"register", "web", addr, "--id=" + id, "--check=http://" + addr + "/"},
		flags, []string{"--", "env", backendEnv + "=" + addr, self})...), addr
}

func (n node) with(name, value string) node {
	if n.header = n.header.Clone(); n.header == nil {
		n.header = http.Header{}
	}
	n.header.Set(name, value)
	return n
}

func (n node) as(user string) node {
	r := http.Request{Header: http.Header{}}
	r.SetBasicAuth(user, "pw")
	return n.with("Authorization", r.Header.Get("Authorization"))
}

// send sends a request such as "PUT services/web/n1". A path without a leading slash is below /api/v1/.
func (n node) send(request, body string) harness.Response {
	return harness.Client{Addr: n.addr, Header: n.header}.Send(context.Background(), request, body)
}

// want checks the status of a response, and that its body contains a text.
func (n node) want(request, body string, status int, text string) harness.Response {
	n.t.Helper()
	r := n.send(request, body)
	if r.Status != status || !strings.Contains(r.Body, text) {
		n.t.Fatalf("%s %.80s: %d %s; want %d with %s", request, body, r.Status, r.Body, status, text)
	}
	return r
}

// awaits repeats a request until the body of its response contains a text.
func (n node) awaits(request, text string) {
	n.t.Helper()
	wait.For(n.t, request+" to return "+text, func() bool {
		r := n.send(request, "")
		return r.Status != 0 && strings.Contains(r.Body, text)
	})
}

// lists waits until a list of instances is want, in the form "n1:passing n2:failing".
func (n node) lists(query, want string) {
	n.t.Helper()
	wait.For(n.t, query+" to list "+want, func() bool {
		var list struct{ Instances []services.Instance }
		r := n.send("GET services/"+query, "")
		var got []string
		_ = json.Unmarshal([]byte(r.Body), &list) // the status says whether it is a list
		for _, in := range list.Instances {
			got = append(got, in.ID+":"+string(in.Status))
		}
		return r.Status == http.StatusOK && strings.Join(got, " ") == want
	})
}

func (n node) query(name string, qtype uint16) *dns.Msg {
	q := new(dns.Msg).SetQuestion(name+".kvorum.internal.", qtype).SetEdns0(1232, false)
	r, _, err := (&dns.Client{Timeout: time.Minute}).Exchange(q, n.dns)
	must(n.t, err)
	return r
}

// resolves waits until the response code and the sorted A records of a service are want.
func (n node) resolves(service, want string) {
	n.t.Helper()
	wait.For(n.t, service+" to resolve to "+want, func() bool {
		r := n.query(service+".service", dns.TypeA)
		var got []string
		for _, rr := range r.Answer {
			got = append(got, rr.(*dns.A).A.String())
		}
		slices.Sort(got)
		return strings.TrimSpace(dns.RcodeToString[r.Rcode]+" "+strings.Join(got, " ")) == want
	})
}

func (n node) revision() string {
	n.t.Helper()
	return n.want("GET folder?prefix=none", "", http.StatusOK, "").Header.Get("Kvorum-Revision")
}

func writeFile(t *testing.T, dir, name, text string) string {
	name = filepath.Join(dir, name)
	must(t, os.WriteFile(name, []byte(text), 0o644))
	return name
}

func awaitFile(t *testing.T, name, want string) {
	t.Helper()
	wait.For(t, name+" to contain "+want, func() bool {
		text, err := os.ReadFile(name)
		return err == nil && string(text) == want
	})
}
