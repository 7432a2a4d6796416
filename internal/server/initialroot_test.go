package server

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/testenv"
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
