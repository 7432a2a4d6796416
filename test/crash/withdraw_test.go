//go:build process

package crash

import (
	"crypto/tls"
	"encoding/base64"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// credential is one way in which a user authenticates.
type credential struct {
	user, kind string
	config     *tls.Config
	header     string // Authorization
}

// accessPaths are requests that need a user, one for each way into a server.
var accessPaths = []struct{ method, path, body string }{
	{http.MethodPost, "/v3/kv/range", `{"key":"YQ=="}`},
	{http.MethodPost, "/v3/lease/grant", `{"TTL":60}`},
	{http.MethodGet, "/v2/keys/", ""},
	{http.MethodGet, "/api/v1/keys", ""},
	{http.MethodGet, "/api/v1/cluster", ""},
	{http.MethodGet, "/api/v1/folder?prefix=/a/", ""},
	{http.MethodGet, "/api/v1/services/web", ""},
}

// accepted returns the paths at which a server accepts a credential.
func (c credential) accepted(url string) (paths []string) {
	web := http.Client{Transport: &http.Transport{TLSClientConfig: c.config}, Timeout: timeout}
	defer web.CloseIdleConnections()
	for _, p := range accessPaths {
		request, _ := http.NewRequest(p.method, url+p.path, strings.NewReader(p.body))
		if c.header != "" {
			request.Header.Set("Authorization", c.header)
		}
		if r, err := web.Do(request); err == nil {
			_, _ = io.Copy(io.Discard, r.Body)
			r.Body.Close()
			if r.StatusCode == http.StatusOK {
				paths = append(paths, p.path)
			}
		}
	}
	return paths
}

// A suspension, a deletion, a revocation and a rotation apply on all paths, and survive a restart and a restore.
func TestWithdrawal_AppliesEverywhere(t *testing.T) {
	testenv.Full(t)
	backups := t.TempDir()
	hosts := trustCluster(t, "--enable-v2=true --backup-to "+backups, "m1", "witness")
	m1, witness := hosts[0], hosts[1]
	m1.sh("kvorum cert client root --dir former")
	steps := m1.sh("kvorum cert rotate")
	witness.sh(printed(t, steps, "kvorum cert rotate --join"))
	proxy := m1.startProxy("")
	ca := m1.file("ca.crt")
	withCertificate := func(user, file string) credential {
		config := clientTLS(t, ca, filepath.Join(m1.home, file))
		config.ServerName = "localhost"
		return credential{user, "certificate", config, ""}
	}
	all := []credential{withCertificate("former", "former/root")}
	for _, user := range []string{"kept", "suspended", "deleted", "replaced", "revoked"} {
		m1.admin("user add " + user + ":secret")
		m1.admin("user grant-role " + user + " root")
		m1.sh("kvorum cert client " + user + " --dir new")
		all = append(all, withCertificate(user, "new/"+user))
	}
	anonymous := clientTLS(t, ca, "")
	anonymous.ServerName = "localhost"
	for _, user := range []string{"kept", "suspended", "deleted", "replaced"} {
		basic := "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":secret"))
		all = append(all, credential{user, "token", anonymous, "Bearer " + m1.loginAs(user)},
			credential{user, "password", anonymous, basic})
	}
	check := func(when string, valid func(credential) bool) {
		t.Helper()
		for _, c := range all {
			for _, h := range []*trustHost{m1, proxy} {
				want := 0
				switch {
				case c.kind == "certificate" && h == proxy: // it does not pass the user of a certificate on
					continue
				case valid(c) && c.kind == "password":
					want = len(accessPaths) - 2 // all except those of the JSON gateway
				case valid(c):
					want = len(accessPaths)
				}
				var got []string
				settled := func() bool { got = c.accepted(h.url()); return len(got) == want } // services cache decisions
				if !pause.Until(t.Context(), 100*time.Millisecond, timeout, settled) {
					t.Fatalf("%s, %s accepts the %s of %s at %v", when, h.name, c.kind, c.user, got)
				}
			}
		}
	}
	check("at first", func(credential) bool { return true })

	ended := map[string]func() bool{}
	for _, c := range all {
		if c.kind != "password" && c.user != "kept" {
			ended[c.kind+" of "+c.user] = openWatch(t, c.config, m1.url(), c.header)
		}
		if c.kind == "token" && c.user != "kept" {
			ended["proxy for "+c.user] = openWatch(t, c.config, proxy.url(), c.header)
		}
	}
	m1.admin("user suspend suspended")
	m1.admin("user delete deleted")
	m1.admin("user delete replaced")
	m1.admin("user add replaced:other")
	m1.admin("user grant-role replaced root")
	m1.admin("cert revoke new/revoked.crt")
	m1.sh("kvorum cert rotate --finish --force")
	for what, has := range ended {
		wait.For(t, "the end of the watch with the "+what, has)
	}
	isKept := func(c credential) bool { return c.user == "kept" }
	check("afterwards", isKept)
	m1.Kill()
	m1.start("ready to ")
	check("after a restart", isKept)

	m1.admin("backup now " + backups)
	m1.Kill()
	witness.Kill()
	out := m1.sh("kvorum restore " + backups + " --name m1")
	m1.start("ready to ")
	check("after a restore", func(c credential) bool { return isKept(c) && c.kind != "token" })
	witness.sh(printed(t, m1.sh(printed(t, out, "kvorum join-token")), "kvorum rejoin"))
	witness.start("ready to ")
	m1.admin("put a b") // needs the vote of the witness
	if _, err := os.Stat(witness.file("authority.pem")); err == nil {
		t.Error("the witness has the key of the CA")
	}
}

// A member that catches up applies the deletion of a user and the creation of another of that name at once.
func TestWithdrawal_EndsStreamsOnAMemberThatWasBehind(t *testing.T) {
	testenv.Full(t)
	hosts := trustCluster(t, "", "m1", "m2", "m3")
	m1, m3 := hosts[0], hosts[2]
	add := func() {
		m1.admin("user add bob:secret")
		m1.admin("user grant-role bob root")
	}
	add()
	m1.sh("kvorum cert client bob")
	ended := openWatch(t, clientTLS(t, m1.file("ca.crt"), filepath.Join(m1.home, "bob")), m3.url(), "")
	m3.Pause(t)
	m1.admin("get a") // another member leads, if that was m3
	m1.admin("user delete bob")
	add()
	must(t, m3.Process.Signal(syscall.SIGCONT))
	wait.For(t, "the end of the deleted user's watch", ended)
}

func TestWitness_RenewsItsCertificate(t *testing.T) {
	testenv.Full(t)
	hosts := trustCluster(t, "", "m1", "witness")
	m1, witness := hosts[0], hosts[1]
	dir := filepath.Dir(witness.file("ca.crt"))
	age := func(days time.Duration) {
		t.Helper()
		witness.Kill()
		authority, err := certificate.ReadAuthority(m1.file("authority.pem"))
		must(t, err)
		own, err := certificate.OpenWitness(dir)
		must(t, err)
		private, public, err := certificate.NewWitnessKey()
		must(t, err)
		grant, err := authority.GrantWitness(own.Member, public, time.Now().Add(-days*24*time.Hour))
		must(t, err)
		must(t, certificate.StoreWitness(dir, grant, private))
	}
	votes := func() {
		t.Helper()
		witness.start("ready to ")
		wait.For(t, "a new certificate", func() bool {
			own, err := certificate.OpenWitness(dir)
			return err == nil && !own.Due(time.Now())
		})
		m1.admin("put a b")
	}
	age(31)
	votes()
	witness.Kill()
	votes() // with the new certificate

	age(366)
	witness.command, _, _ = strings.Cut(witness.command, "--join ")
	witness.start("restart it with a new --join-token")
	witness.Kill()
	witness.command += m1.joinFlags() // the cluster has no quorum without the witness
	votes()
}
