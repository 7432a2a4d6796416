//go:build process

package compat

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// The tests in this file run programs that log in with a user and password.

const (
	appUser      = "app"
	appPassword  = "app: secret" // clients have to pass all characters
	rootPassword = "root-secret"
)

// requireUsers enables authentication. The user app may read and write the keys
// that begin with one of the prefixes.
func requireUsers(t testing.TB, s *process.Server, prefixes ...string) {
	t.Helper()
	c := connect(t, s)
	ctx := deadline(t)
	try := func(_ any, err error) {
		t.Helper()
		want(t, err)
	}
	try(c.UserAdd(ctx, "root", rootPassword))
	try(c.RoleAdd(ctx, "root"))
	try(c.UserGrantRole(ctx, "root", "root"))
	try(c.UserAdd(ctx, appUser, appPassword))
	try(c.RoleAdd(ctx, "app"))
	try(c.UserGrantRole(ctx, appUser, "app"))
	for _, prefix := range prefixes {
		try(c.RoleGrantPermission(ctx, "app", prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermReadWrite)))
	}
	try(c.AuthEnable(ctx))
}

func TestNodeLogin(t *testing.T) {
	testenv.Campaign(t)
	s := process.Start(t, process.Options{Flags: []string{"--bcrypt-cost=4"}})
	requireUsers(t, s, "/app/")
	runLogin(t, program(t, "node"), installForNode(t, "etcd3_login.js"), s)
}

func TestPythonLogin(t *testing.T) {
	testenv.Campaign(t)
	ca := authority.New(t, "compat")
	pair := ca.Issue("server")
	dir := t.TempDir()
	file := func(name string, b []byte) string {
		path := filepath.Join(dir, name)
		want(t, os.WriteFile(path, b, 0o600))
		return path
	}
	s := process.Start(t, process.Options{
		Flags: []string{"--bcrypt-cost=4"}, Cert: file("cert", pair.Cert), Key: file("key", pair.Key),
	})
	requireUsers(t, s, "/app/", "/locks/")
	for name, more := range map[string][]string{"etcd3": {file("ca", ca.PEM)}, "etcd3gw": nil} {
		t.Run(name, func(t *testing.T) {
			if err := exec.Command(python, "-c", "import "+name).Run(); err != nil {
				t.Skipf("python-%[1]s is not installed: apt-get install python3-%[1]s", name)
			}
			runLogin(t, python, filepath.Join("testdata", "foreign", name+"_login.py"), s, more...)
		})
	}
}

func runLogin(t *testing.T, interpreter, script string, s *process.Server, more ...string) {
	t.Helper()
	args := append([]string{script, s.ClientAddr, appUser, appPassword}, more...)
	if out, err := exec.CommandContext(deadline(t), interpreter, args...).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

const corefile = `
example.org {
	bind 127.0.0.2
	errors
	etcd {
		path /dns
		endpoint %s
		credentials %s %q
	}
}
`

// TestCoreDNS lets CoreDNS answer from records in the store.
func TestCoreDNS(t *testing.T) {
	testenv.Campaign(t)
	dir := t.TempDir()
	build := exec.Command("go", "build", "-o", dir, ".")
	build.Dir = "coredns"
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build coredns: %v\n%s", err, out)
	}
	s := process.Start(t, process.Options{Flags: []string{"--bcrypt-cost=4"}})
	requireUsers(t, s, "/dns/")
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{s.ClientURL()}, Username: appUser, Password: appPassword, DialTimeout: callTime})
	want(t, err)
	defer c.Close()
	config := filepath.Join(dir, "Corefile")
	want(t, os.WriteFile(config, fmt.Appendf(nil, corefile, s.ClientURL(), appUser, appPassword), 0o600))
	_, number, err := net.SplitHostPort(port.Free(t))
	want(t, err)
	address := net.JoinHostPort("127.0.0.2", number) // package port itself uses the port of 127.0.0.1 for UDP
	dns := exec.Command(filepath.Join(dir, "coredns"), "-conf", config, "-dns.port", number)
	launch.Start(t, dns)

	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", address)
	}}
	for _, host := range []string{"10.0.0.7", "10.0.0.8"} {
		_, err := c.Put(deadline(t), "/dns/org/example/web", fmt.Sprintf(`{"host":%q}`, host))
		want(t, err)
		for ctx := deadline(t); ; time.Sleep(50 * time.Millisecond) { // until CoreDNS has started
			found, err := resolver.LookupHost(ctx, "web.example.org.")
			if slices.Equal(found, []string{host}) {
				break
			}
			if ctx.Err() != nil {
				t.Fatalf("web.example.org is %v (%v), want %s", found, err, host)
			}
		}
	}
}
