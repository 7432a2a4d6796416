package access

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

// TestAuthority makes a certificate without any member.
func TestAuthority(t *testing.T) {
	out := t.TempDir()
	run := func(c *cobra.Command, args ...string) error {
		c.SetArgs(append(args, "--dir="+out))
		c.SetOut(io.Discard)
		c.SetErr(io.Discard)
		return c.Execute()
	}
	if err := run(createCACommand()); err != nil {
		t.Fatal(err)
	}
	if err := run(clientCertCommand(), "--authority-file="+filepath.Join(out, "authority.pem"), "alice"); err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(filepath.Join(out, "alice.crt"), filepath.Join(out, "alice.key"))
	if err != nil {
		t.Fatal(err)
	}
	ca, err := os.ReadFile(filepath.Join(out, "ca.crt"))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err != nil {
		t.Error(err)
	}
	if err := run(createCACommand()); err == nil {
		t.Error("an authority was replaced")
	}
}

func TestMemberWithoutCA_OnlyJoinTokenAdvisesJoining(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, datadir.Identity), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		command *cobra.Command
		args    []string
		advice  string
	}{
		{JoinTokenCommand(nil), nil, "only --join"},
		{JoinTokenCommand(nil), []string{"--rejoin"}, "kvorum rejoin --join"},
		{clientCertCommand(), []string{"alice"}, ""},
	} {
		test.command.SetArgs(append(test.args, "--data-dir="+dir))
		test.command.SetOut(io.Discard)
		test.command.SetErr(io.Discard)
		err := test.command.Execute()
		if !errors.Is(err, local.ErrNoCA) || !strings.Contains(err.Error(), test.advice) ||
			strings.Contains(err.Error(), "--join") != (test.advice != "") {
			t.Errorf("%s fails with %v", test.command.Name(), err)
		}
	}
}

// Where the packages are installed, the printed command configures the service and starts it.
func TestJoinCommand_ConfiguresThePackage(t *testing.T) {
	file := filepath.Join(t.TempDir(), "etcd.conf")
	script := "hostname() { echo m2; }; systemctl() { echo \"$@\"; }\n" + local.Join{Address: "[fd00::1]:2380", Token: "kvj1_x"}.PackagedCommand()
	out, err := exec.Command("sh", "-c", strings.ReplaceAll(script, "/etc/etcd/etcd.conf", file)).CombinedOutput()
	if err != nil || string(out) != "enable kvorum\nrestart kvorum\n" {
		t.Errorf("it runs %q, %v", out, err)
	}
	want := "ETCD_NAME=m2\nKVORUM_JOIN=[fd00::1]:2380\nKVORUM_JOIN_TOKEN=kvj1_x\n"
	if got, err := os.ReadFile(file); err != nil || string(got) != want {
		t.Errorf("the configuration is %q, %v, want %q", got, err, want)
	}
}

func TestJoinCommand_AddsAReplica(t *testing.T) {
	j := local.Join{Address: "m1:2380", Replica: true}
	for got, want := range map[string]string{
		j.Command(): " --replica --join m1:2380", j.PackagedCommand(): " KVORUM_REPLICA=true ",
	} {
		if strings.Count(got, want) != 1 {
			t.Errorf("%s does not contain %q", got, want)
		}
	}
}

// A start that failed leaves an authority without a member.
func TestJoinToken_SaysThatNoMemberHasStarted(t *testing.T) {
	data := t.TempDir()
	if _, err := certificate.CreateAuthority(certificate.Dir(data), time.Now()); err != nil {
		t.Fatal(err)
	}
	c := JoinTokenCommand(nil)
	c.SetArgs([]string{"--data-dir=" + data})
	c.SetOut(io.Discard)
	c.SetErr(io.Discard)
	if err := c.Execute(); err == nil || !strings.Contains(err.Error(), "start the server first") {
		t.Error(err)
	}
}

func TestClientCert_KeepsOtherFiles(t *testing.T) {
	data, out := t.TempDir(), t.TempDir()
	a, err := certificate.CreateAuthority(certificate.Dir(data), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	issue := func(user, dir string) error {
		c := clientCertCommand()
		c.SetArgs([]string{"--data-dir=" + data, "--dir=" + dir, "--", user})
		c.SetOut(io.Discard)
		c.SetErr(io.Discard)
		return c.Execute()
	}
	want := func(dir string, names ...string) {
		t.Helper()
		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, e := range entries {
			got = append(got, e.Name())
		}
		if !slices.Equal(got, names) {
			t.Errorf("the files are %q, want %q", got, names)
		}
	}

	for _, user := range []string{"alice", "bob"} {
		if err := issue(user, out); err != nil {
			t.Errorf("%s: %v", user, err)
		}
	}
	// The last one would replace ca.crt.
	for _, user := range []string{"", ".", "..", "../x", "a/b", ".x", "alice", "ca"} {
		if issue(user, out) == nil {
			t.Errorf("%q is accepted", user)
		}
	}
	want(out, "alice.crt", "alice.key", "bob.crt", "bob.key", "ca.crt")
	info, err := os.Stat(filepath.Join(out, "alice.key"))
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the key has mode %v, %v", info.Mode(), err)
	}
	if ca, err := os.ReadFile(filepath.Join(out, "ca.crt")); err != nil || !bytes.Equal(ca, a.Certificate()) {
		t.Errorf("ca.crt is %q, %v", ca, err)
	}

	other := t.TempDir()
	mine := filepath.Join(other, "ca.crt")
	if err := os.WriteFile(mine, []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	if issue("alice", other) == nil {
		t.Error("the certificate of another authority is replaced")
	}
	if text, err := os.ReadFile(mine); err != nil || string(text) != "mine" {
		t.Errorf("ca.crt is %q, %v", text, err)
	}
	want(other, "ca.crt")
}
