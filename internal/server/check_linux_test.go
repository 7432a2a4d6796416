package server

import (
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/configerr"
)

// A secret may come from a named pipe, whose writer exists only during a start.
func TestCheck_LeavesPipesAlone(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, syscall.Mkfifo("pipe", 0o600))
	for _, flags := range [][]string{
		{"--auth-token=jwt,sign-method=HS256,priv-key=pipe"},
		{"--cert-file=pipe", "--key-file=pipe"},
		{"--peer-cert-file=pipe", "--peer-key-file=pipe"},
		{"--auto-tls", "--trusted-ca-file=pipe"},
		{"--follow=https://127.0.0.1:1", "--follow-cert=pipe", "--follow-key=pipe"},
		{"--listen-peer-urls=https://127.0.0.1:0", "--authority-file=pipe"},
		{"--initial-root-password-file=pipe"},
	} {
		s, _, err := config.Parse(append([]string{
			"--data-dir=data", "--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0",
			"--listen-peer-urls=http://127.0.0.1:0",
		}, flags...), nil, "kvorum")
		must(t, err)
		checked := make(chan configerr.Found, 1)
		go func() { checked <- Options{Settings: s}.Check(t.Context()) }()
		select {
		case found := <-checked:
			if len(found.Start) > 0 {
				t.Errorf("%q: %q", flags, found.Start)
			}
		case <-time.After(30 * time.Second):
			t.Fatalf("%q: the check waits for the pipe", flags)
		}
	}
}
