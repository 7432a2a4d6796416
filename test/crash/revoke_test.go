//go:build process

package crash

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// trustHost is a machine with a loopback address and a default data directory of its own.
type trustHost struct {
	*process
	t                            *testing.T
	name, home, address, command string
}

var trustHosts atomic.Int32

func newTrustHost(t *testing.T, name string) *trustHost {
	address := fmt.Sprintf("127.77.%d.%d", os.Getpid()%250, trustHosts.Add(1))
	return &trustHost{t: t, name: name, home: t.TempDir(), address: address}
}

func (h *trustHost) shell(script string) []string {
	return []string{
		"env", "-C", h.home, "XDG_STATE_HOME=" + h.home, "PATH=" + filepath.Dir(kvorum) + ":" + os.Getenv("PATH"),
		"KVORUM_BCRYPT_COST=4", "KVORUM_STRICT_RECONFIG_CHECK=false", "sh", "-c", "exec env " + script,
	}
}

func (h *trustHost) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(h.t.Context(), timeout)
	defer cancel()
	argv := h.shell(script)
	out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput()
	return string(out), err
}

func (h *trustHost) sh(script string) string {
	h.t.Helper()
	out, err := h.try(script)
	if err != nil {
		h.t.Fatalf("%s$ %s: %v\n%s", h.name, script, err, out)
	}
	return out
}

func (h *trustHost) fails(script, want string) {
	h.t.Helper()
	if out, err := h.try(script); err == nil || !strings.Contains(out, want) {
		h.t.Fatalf("%s$ %s: %v, want an error with %q:\n%s", h.name, script, err, want, out)
	}
}

// admin runs a client command as root against this member.
func (h *trustHost) admin(args string) string {
	h.t.Helper()
	return h.sh(h.client() + " --user root:secret " + args)
}

func (h *trustHost) client() string {
	return fmt.Sprintf("kvorum --command-timeout 30s --dial-timeout 30s --cacert %s --endpoints %s", h.file("ca.crt"), h.url())
}

func (h *trustHost) url() string { return "https://" + h.address + ":12379" }

func (h *trustHost) file(name string) string {
	return filepath.Join(h.home, "kvorum", h.name, "tls", name)
}

func (h *trustHost) start(ready string) {
	h.t.Helper()
	h.process = start(h.t, h.shell(h.command)...)
	harness.AwaitLog(h.t, h.name, h, h.Log.String, ready)
}

// serve starts a member with data, or a witness if that is the name of the host.
func (h *trustHost) serve(flags string) {
	h.t.Helper()
	h.command = fmt.Sprintf("kvorum server --name %s --listen-client-urls %s --advertise-client-urls %[2]s",
		h.name, h.url())
	if h.name == "witness" {
		h.command = "kvorum witness"
	}
	h.command += " --listen-peer-urls https://" + h.address + ":12380 " + flags
	h.start("ready to ")
}

// joinFlags returns the flags with which another member joins this one.
func (h *trustHost) joinFlags() string {
	h.t.Helper()
	command := printed(h.t, h.sh("kvorum join-token"), "kvorum server")
	_, join, _ := strings.Cut(command, " --join ")
	return "--join " + join + " --join-token " + strings.TrimPrefix(strings.Fields(command)[0], "KVORUM_JOIN_TOKEN=")
}

// startProxy starts a proxy of this member, which uses its certificate.
func (h *trustHost) startProxy(flags string) *trustHost {
	h.t.Helper()
	proxy := newTrustHost(h.t, "proxy")
	proxy.command = fmt.Sprintf("kvorum proxy --endpoints %s --cacert %s --cert-file %s --key-file %[3]s "+
		"--listen-addr %s:12379 %s", h.url(), h.file("ca.crt"), h.file("member.pem"), proxy.address, flags)
	proxy.start("started gRPC proxy")
	return proxy
}

// trustCluster starts members that make their own certificates, with the user root.
func trustCluster(t *testing.T, firstFlags string, names ...string) (all []*trustHost) {
	t.Parallel()
	for i, name := range names {
		h := newTrustHost(t, name)
		flags := firstFlags
		if i > 0 {
			flags = all[0].joinFlags()
		}
		h.serve(flags)
		if all = append(all, h); i == 0 {
			h.sh(h.client() + " user add root:secret")
			h.sh(h.client() + " auth enable")
		}
	}
	return all
}

// clientTLS returns a configuration that trusts a CA, with the certificate in NAME.crt and NAME.key unless name is "".
func clientTLS(t *testing.T, ca, name string) *tls.Config {
	t.Helper()
	text, err := os.ReadFile(ca)
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(text)
	if name != "" {
		config.GetClientCertificate = presenting(t, name+".crt", name+".key")
	}
	return config
}

func presenting(t *testing.T, cert, key string) func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	return func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
}

// post sends a request on a new connection, and returns the status, or 0 if there is no response.
func post(config *tls.Config, url, token, body string) (status int, response string) {
	web := http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}, Timeout: timeout}
	request, _ := http.NewRequest(http.MethodPost, url, strings.NewReader(body))
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	r, err := web.Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer r.Body.Close()
	text, _ := io.ReadAll(r.Body)
	return r.StatusCode, string(text)
}

func rangeStatus(config *tls.Config, url, token string) int {
	status, _ := post(config, url+"/v3/kv/range", token, `{"key":"YQ=="}`)
	return status
}

// openWatch opens a watch over HTTP, and returns a function that reports whether it has ended.
func openWatch(t *testing.T, config *tls.Config, url, token string) (ended func() bool) {
	t.Helper()
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"/v3/watch",
		strings.NewReader(`{"create_request":{"key":"YQ=="}}`))
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	r, err := (&http.Transport{TLSClientConfig: config}).RoundTrip(request)
	if err != nil || r.StatusCode != http.StatusOK {
		t.Fatalf("watch at %s: %v, %v", url, r, err)
	}
	var done atomic.Bool
	go func() {
		defer r.Body.Close()
		for lines := bufio.NewScanner(r.Body); lines.Scan() && !strings.Contains(lines.Text(), `"canceled":true`); {
		}
		done.Store(true)
	}()
	return done.Load
}

func (h *trustHost) login() string { return h.loginAs("root") }

func (h *trustHost) loginAs(user string) string {
	h.t.Helper()
	_, response := post(clientTLS(h.t, h.file("ca.crt"), ""), h.url()+"/v3/auth/authenticate", "",
		`{"name":"`+user+`","password":"secret"}`)
	_, token, found := strings.Cut(response, `"token":"`)
	if !found {
		h.t.Fatalf("login: %s", response)
	}
	token, _, _ = strings.Cut(token, `"`)
	return token
}

// steadyLoad writes and reads through each member until stop is called, and fails the test at any error.
func steadyLoad(t *testing.T, hosts []*trustHost, config clientv3.Config) (stop func()) {
	var requests atomic.Int64
	var stopping atomic.Bool
	var running sync.WaitGroup
	config.Logger, config.DialTimeout = zap.NewNop(), timeout
	for _, h := range hosts {
		config.Endpoints = append(config.Endpoints, h.url())
	}
	for range 3 {
		c, err := clientv3.New(config)
		if err != nil {
			t.Fatal(err)
		}
		running.Go(func() {
			defer c.Close()
			for ; !stopping.Load(); time.Sleep(2 * time.Millisecond) {
				ctx, cancel := context.WithTimeout(context.Background(), timeout)
				_, err := c.Put(ctx, "load", "value")
				if err == nil {
					_, err = c.Get(ctx, "load")
				}
				cancel()
				if requests.Add(2); err != nil {
					t.Errorf("a request has failed: %v", err)
					return
				}
			}
		})
	}
	stop = sync.OnceFunc(func() {
		for before := requests.Load(); requests.Load() < before+100 && !t.Failed(); {
			time.Sleep(10 * time.Millisecond)
		}
		stopping.Store(true)
		running.Wait()
		t.Logf("%d requests", requests.Load())
	})
	t.Cleanup(stop)
	return stop
}

func TestRevocation_AppliesToMembersAndProxies(t *testing.T) {
	testenv.Full(t)
	hosts := trustCluster(t, "", "m1", "m2", "m3")
	m1, m3, ca := hosts[0], hosts[2], hosts[0].file("ca.crt")
	m1.sh("kvorum cert client root --dir lost")
	m1.sh("kvorum cert client root --dir kept")
	lost := clientTLS(t, ca, filepath.Join(m1.home, "lost", "root"))
	kept := clientTLS(t, ca, filepath.Join(m1.home, "kept", "root"))
	proxy := m1.startProxy("--trusted-ca-file " + ca)
	lost.ServerName, kept.ServerName = "localhost", "localhost"
	token := m1.login() // a proxy does not pass the user of a certificate on

	var ended, open []func() bool
	for _, h := range []*trustHost{m1, hosts[1], proxy} {
		ended, open = append(ended, openWatch(t, lost, h.url(), token)), append(open, openWatch(t, kept, h.url(), token))
	}
	m3.Kill() // it misses the revocation
	m1.fails(m1.client()+" cert revoke lost/root.crt", "user name is empty")
	m1.fails(m1.client()+" cert revoke lost/ca.crt", "certificate of a CA")
	m1.fails(m1.client()+" cert revoke lost/root.key", "root.key")
	m1.fails(m1.client()+" cert revoke missing.crt", "neither a file nor")
	m1.admin("cert revoke lost/root.crt")
	for _, has := range ended {
		wait.For(t, "the end of a watch with the revoked certificate", has)
	}
	m3.start("ready to ")
	proxy.Kill()
	proxy.start("started gRPC proxy")
	accepted := func(config *tls.Config, want bool) {
		t.Helper()
		for _, h := range append(hosts, proxy) {
			wait.For(t, fmt.Sprint(h.name, " to accept a certificate: ", want), func() bool {
				return rangeStatus(config, h.url(), token) == map[bool]int{true: http.StatusOK}[want]
			})
		}
	}
	accepted(kept, true)
	accepted(lost, false)
	if open[0]() || open[1]() {
		t.Error("a watch with another certificate of the user has ended")
	}

	serial, details, _ := strings.Cut(m1.admin("cert revoked"), ", ")
	if public := m1.sh(m1.client() + " cert revoked"); !strings.HasPrefix(details, "root") ||
		!strings.Contains(public, serial) || strings.Contains(public, "root") {
		t.Errorf("root sees %s, %s and others see %s", serial, details, public)
	}
	m1.admin("cert revoke --undo " + serial)
	m1.fails(m1.client()+" --user root:secret cert revoke --undo "+serial, "no certificate with serial number")
	accepted(lost, true)
	m1.admin("cert revoke 0x" + strings.ToLower(serial))
	accepted(lost, false)
}

func TestRotation_FailsNoRequest(t *testing.T) {
	testenv.Campaign(t)
	hosts := trustCluster(t, "", "m1", "m2", "m3")
	m1, m2, m3 := hosts[0], hosts[1], hosts[2]
	m1.sh("kvorum cert client root --dir old")
	oldCA := filepath.Join(m1.home, "old", "ca.crt")
	anonymous, old := clientTLS(t, oldCA, ""), clientTLS(t, oldCA, filepath.Join(m1.home, "old", "root"))
	stopPasswords := steadyLoad(t, hosts, clientv3.Config{TLS: anonymous, Username: "root", Password: "secret"})
	stopOld := steadyLoad(t, hosts, clientv3.Config{TLS: old})

	tokens := []string{m1.login(), m2.login(), m3.login()}
	wantTokens := func(want int) {
		t.Helper()
		for _, h := range hosts {
			h.admin("get a") // it has applied everything
			for _, token := range tokens {
				if status := rangeStatus(anonymous, h.url(), token); status != want {
					t.Fatalf("%s: status %d for a token, want %d", h.name, status, want)
				}
			}
		}
	}
	wantTokens(http.StatusOK)
	m1.fails(m1.client()+" auth rotate", "user name is empty")
	m2.admin("auth rotate --grace 200ms")
	wantTokens(http.StatusUnauthorized)

	steps := m1.sh("kvorum cert rotate")
	finish := printed(t, steps, "kvorum cert rotate --finish")
	m2.fails("kvorum cert rotate", "in progress")
	m2.sh(printed(t, steps, "kvorum cert rotate --join"))
	m1.fails(finish, "missing on m3")
	m3.sh(printed(t, steps, "kvorum cert rotate --join"))
	m1.sh(strings.Replace(printed(t, steps, "kvorum cert client"), "USER", "root", 1))
	renewed := clientTLS(t, filepath.Join(m1.home, "new-certificates", "ca.crt"),
		filepath.Join(m1.home, "new-certificates", "root"))
	stopNew := steadyLoad(t, hosts, clientv3.Config{TLS: renewed})
	ended := openWatch(t, old, m3.url(), "")
	m1.fails(finish, `"root" from`)
	stopOld()
	m1.sh(finish + " --force")
	wait.For(t, "the end of a watch with a certificate of the former CA", ended)
	for _, h := range hosts {
		if status := rangeStatus(old, h.url(), ""); status != 0 {
			t.Errorf("%s: status %d for a certificate of the former CA", h.name, status)
		}
		if log := h.Log.String(); strings.Contains(log, "closed connection on peer endpoint") {
			t.Errorf("%s has closed a connection to a member", h.name)
		}
	}
	stopNew()
	stopPasswords()

	// A token survives a restart. A member rejoins, although its flags contain a token of the former CA.
	tokens = []string{m2.login()}
	m2.Kill()
	m2.start("ready to ")
	m3.Kill()
	m3.sh("kvorum rejoin --join " + m1.address + ":12380")
	m3.start("ready to ")
	wantTokens(http.StatusOK)

	// A recovered cluster keeps the new CA.
	for _, h := range hosts {
		h.Kill()
	}
	out := m2.sh("kvorum recover kvorum/m2 --data-dir recovered")
	m2.command += strings.TrimPrefix(printed(t, out, "kvorum server"), "kvorum server")
	m2.start("ready to ")
	m1.sh(printed(t, m2.sh(printed(t, out, "kvorum join-token")), "kvorum rejoin"))
	m1.start("ready to ")
	if now, former := rangeStatus(renewed, m1.url(), ""), rangeStatus(old, m1.url(), ""); now != http.StatusOK || former != 0 {
		t.Errorf("after recover: status %d for the new CA, and %d for the former one", now, former)
	}
}

func TestWitness_HasNoKeyThatGrantsAccess(t *testing.T) {
	testenv.Full(t)
	hosts := trustCluster(t, "", "m1", "m2", "witness")
	m1, m2, witness := hosts[0], hosts[1], hosts[2]
	witness.fails("kvorum cert client root", "does not have the key of the CA")
	witness.fails("kvorum join-token", "does not have the key of the CA")

	// It takes part in a rotation, and can restart and rejoin afterwards.
	steps := m1.sh("kvorum cert rotate")
	m2.sh(printed(t, steps, "kvorum cert rotate --join"))
	m1.fails("kvorum cert rotate --finish", "missing on witness")
	witness.sh(printed(t, steps, "kvorum cert rotate --join"))
	m1.sh(printed(t, steps, "kvorum cert rotate --finish"))
	witness.Kill()
	witness.start("ready to ")
	witness.Kill()
	witness.sh("kvorum rejoin --join " + m1.address + ":12380")
	witness.start("ready to ")
	if _, err := os.Stat(witness.file("authority.pem")); err == nil {
		t.Error("the witness has the key of the CA")
	}

	config := clientTLS(t, witness.file("ca.crt"), "")
	config.GetClientCertificate = presenting(t, witness.file("member.pem"), witness.file("member.pem"))
	if status := rangeStatus(config, m1.url(), ""); status != 0 {
		t.Errorf("status %d for the certificate of a witness on a client port", status)
	}
	config.ServerName = certificate.MemberName
	m1ID, _, _ := strings.Cut(lineWith(t, m1.admin("member list"), ", m1, "), ",")
	var id uint64
	if _, err := fmt.Sscanf(m1ID, "%x", &id); err != nil {
		t.Fatal(err)
	}
	rejects := func(path, body, want string) {
		t.Helper()
		if status, text := post(config, "https://"+m1.address+":12380"+path, "", body); status < 400 || !strings.Contains(text, want) {
			t.Errorf("POST %s: %d %s, want an error with %q", path, status, text, want)
		}
	}
	rejects("/authority", `{}`, "not a join token")
	rejects("/members", `{"name":"m4","peerURLs":["https://127.0.0.1:1"]}`, "cannot add or replace a member with data")
	rejects("/witness-certificate", fmt.Sprintf(`{"id":%d}`, id), "is not the witness")
	rejects("/rotation", `{}`, "member with data")

	m2.Kill()
	m1.admin("put a b") // the witness votes
	m2.start("ready to ")
	witnessID, _, _ := strings.Cut(lineWith(t, m1.admin("member list"), ", witness, "), ",")
	m1.admin("member remove " + witnessID)
	rejects("/witness-certificate", `{}`, "was removed")
	rejects("/witnesses", `{"name":"w","peerURLs":["https://127.0.0.1:1"]}`, "was removed")
}

// A witness of an earlier version has the key of the CA, as has one that is started with --authority-file.
func TestWitness_DeletesKeyOfCA(t *testing.T) {
	testenv.Full(t)
	hosts := trustCluster(t, "", "m1")
	m1, witness := hosts[0], newTrustHost(t, "witness")
	witness.sh("cp " + m1.file("authority.pem") + " .")
	witness.command = fmt.Sprintf("kvorum witness --authority-file authority.pem --join %s:12380 "+
		"--listen-peer-urls https://%s:12380", m1.address, witness.address)
	witness.start("deleted its copy of the CA's key")
	wait.For(t, "the witness to vote", func() bool { return strings.Contains(witness.Log.String(), "ready to ") })
	witness.Kill()
	witness.start("ready to ")
	if _, err := os.Stat(witness.file("authority.pem")); err == nil {
		t.Error("the witness has the key of the CA")
	}
}

func TestRotation_FollowsAuthorityFile(t *testing.T) {
	testenv.Full(t)
	dir := t.TempDir()
	run(t, kvorum, "cert", "authority", "--dir", dir)
	file := filepath.Join(dir, "authority.pem")
	m1 := trustCluster(t, "--authority-file "+file, "m1")[0]
	m1.sh("kvorum cert client root --dir old")
	steps := m1.sh("kvorum cert rotate --authority-file " + file)
	m1.fails("kvorum cert rotate --authority-file "+file, "if the last rotation is finished")
	wait.For(t, "the new CA", func() bool { return strings.Contains(m1.Log.String(), "switched to the new CA") })
	m1.sh(strings.Replace(printed(t, steps, "kvorum cert client"), "USER", "root", 1))
	m1.sh(printed(t, steps, "kvorum cert rotate --finish"))
	for name, want := range map[string]int{"old": 0, "new-certificates": http.StatusOK} {
		config := clientTLS(t, filepath.Join(m1.home, name, "ca.crt"), filepath.Join(m1.home, name, "root"))
		if status := rangeStatus(config, m1.url(), ""); status != want {
			t.Errorf("%s: status %d, want %d", name, status, want)
		}
	}
}
