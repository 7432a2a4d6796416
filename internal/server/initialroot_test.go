package server

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func passwordFile(t *testing.T, text string) string {
	name := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestInitialRootPassword_EnablesAuthAndKeepsAnExistingRoot(t *testing.T) {
	testenv.Parallel(t)
	dir := t.TempDir()
	for _, password := range []string{"first", "second"} {
		t.Run(password, func(t *testing.T) {
			addr := startServer(t, "http", "--data-dir="+dir,
				"--initial-root-password-file="+passwordFile(t, password+"\n"))
			connect := func(user string) *clientv3.Client {
				c, err := clientv3.New(clientv3.Config{
					Endpoints: []string{addr}, Username: user, Password: "first", DialTimeout: time.Minute, Logger: zap.NewNop(),
				})
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { c.Close() })
				return c
			}
			if _, err := connect("").Get(t.Context(), "a"); !errors.Is(err, rpctypes.ErrUserEmpty) {
				t.Errorf("a client without a user: %v", err)
			}
			if _, err := connect("root").AuthDisable(t.Context()); err != nil {
				t.Errorf("root: %v", err)
			}
		})
	}
}

// readyWithHost starts a server with --host, and waits until it serves clients.
func readyWithHost(t *testing.T, dir string, flags ...string) *running {
	t.Helper()
	r := run(t, dir, append(flags, "--host=127.0.0.1", peerPort)...)
	root := r.connect("root")
	wait.For(t, "the member to serve", func() bool {
		_, err := root.Get(t.Context(), "a")
		return err == nil
	})
	return r
}

func (r *running) wantGeneratedPassword() {
	r.t.Helper()
	name := r.dir.InitialPasswordFile()
	if info, err := os.Stat(name); err != nil || info.Mode().Perm() != 0o600 {
		r.t.Fatalf("the password file: %v, %v", info, err)
	}
	password, err := readRootPassword(name)
	must(r.t, err)
	anonymous := r.connect("")
	if _, err := anonymous.Get(r.t.Context(), "a"); !errors.Is(err, rpctypes.ErrUserEmpty) {
		r.t.Errorf("a client without a user: %v", err)
	}
	_, err = anonymous.Authenticate(r.t.Context(), "root", password)
	must(r.t, err)
}

func (r *running) wantNoGeneratedPassword(authEnabled bool) {
	r.t.Helper()
	if files, _ := filepath.Glob(r.dir.InitialPasswordFile() + "*"); len(files) > 0 || r.authEnabled() != authEnabled {
		r.t.Errorf("authentication is enabled: %t; password files: %q", r.authEnabled(), files)
	}
}

func TestHost_EnablesAuthOnlyOnceInANewCluster(t *testing.T) {
	testenv.Parallel(t)
	dir := filepath.Join(t.TempDir(), "m1")
	first := readyWithHost(t, dir)
	first.wantGeneratedPassword()
	if first.acceptsAnonymousMachines() {
		t.Error("other machines reach a loopback address")
	}
	_, err := first.connect("root").AuthDisable(t.Context())
	must(t, err)
	wait.For(t, "commands to stop logging in", func() bool {
		_, err := os.Stat(filepath.Join(dir, datadir.LocalLogin))
		return errors.Is(err, fs.ErrNotExist)
	})
	first.close()
	if readyWithHost(t, dir).authEnabled() {
		t.Error("a restart has enabled authentication again")
	}
}

func TestHost_EnablesAuthAfterACrashDuringTheBootstrap(t *testing.T) {
	testenv.Parallel(t)
	dir := filepath.Join(t.TempDir(), "m1")
	s, err := Open(t.Context(), Options{Settings: parse(t, dir, "--host=127.0.0.1", peerPort)}) // it has a log, but no users
	must(t, err)
	must(t, s.member.Close())
	s.close()
	readyWithHost(t, dir).wantGeneratedPassword()
}

func TestHost_GeneratesNoPasswordInOtherCases(t *testing.T) {
	testenv.Parallel(t)
	dir := filepath.Join(t.TempDir(), "m1")
	open := readyWithHost(t, dir, "--open-access")
	open.wantNoGeneratedPassword(false)
	open.close()

	existing := readyWithHost(t, dir)
	existing.wantNoGeneratedPassword(false)
	token := existing.ca().NewJoinToken(time.Now().Add(time.Hour)).String()
	readyWithHost(t, filepath.Join(t.TempDir(), "m2"), "--join="+existing.peerAddress(), "--join-token="+token).wantNoGeneratedPassword(false)

	readyWithHost(t, t.TempDir(), "--initial-root-password-file="+passwordFile(t, "secret")).wantNoGeneratedPassword(true)
}

func TestHost_SeveralInitialMembersNeedOnePassword(t *testing.T) {
	for flag, want := range map[string]error{
		"--initial-cluster-state=new": errPasswordNotShared, "--initial-cluster-state=existing": nil, "--open-access": nil,
		"--initial-root-password-file=" + passwordFile(t, "secret"): nil,
	} {
		p := preparation{settings: parse(t, filepath.Join(t.TempDir(), "m1"), "--host=127.0.0.1", flag,
			"--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0",
			"--initial-cluster=m1=http://127.0.0.1:2380,m2=http://127.0.0.2:2380")}
		if err := cmp.Or(p.prepare(new(metric.Registry), discardLog)...); err != want {
			t.Errorf("%s: got %v, want %v", flag, err, want)
		}
	}
}

func TestReadRootPassword(t *testing.T) {
	for text, want := range map[string]string{
		"secret": "secret", "secret\n": "secret", "\ufeffsecret\r\n\r\n": "secret", " a b \n": " a b ",
		"": "", "\n": "", "a\nb\n": "", "a\xff": "", strings.Repeat("x", 73): "",
		"\xff\xfea\x00\r\x00\n\x00": "a", "\xff\xfea\x00\n": "", "a\x00b\x00": "",
	} {
		if got, err := readRootPassword(passwordFile(t, text)); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v, want %q", text, got, err, want)
		}
	}
}
