//go:build process

package clientcmd

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

func TestSync_LogsTheRevisionOfAService(t *testing.T) {
	c := startSecured(t, "put /lb/a 1")
	template := filepath.Join(t.TempDir(), "web")
	if err := os.WriteFile(template, []byte(`{{range service "web"}}{{.Addr}}{{else}}none{{end}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	s := start(t, &process.Server{ClientAddr: c.endpoint}, "kvorum", "sync", "/lb/", "--template="+template+":"+template+".conf",
		"--user=root:pw", "--dial-timeout=1m", "--command-timeout=1m")
	s.prints("written, revision 2$")
	c.addInstance("web/n1")
	s.prints("written, revision 3$")
	s.interrupt()
	s.ends(int(exit.Interrupted))
}

// TestSync_FollowsChanges stops the only member in between: the files stay, and the changes
// that follow arrive.
func TestSync_FollowsChanges(t *testing.T) {
	server := process.Start(t, process.Options{})
	put := func(key, value string) {
		t.Helper()
		start(t, server, "kvorum", "put", key, value).ends(0)
	}
	dir := filepath.Join(t.TempDir(), "config")
	has := func(name, value string) {
		t.Helper()
		for deadline := time.Now().Add(timeout); ; time.Sleep(10 * time.Millisecond) {
			text, err := os.ReadFile(filepath.Join(dir, name))
			if err == nil && string(text) == value {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s contains %q, %v; want %q", name, text, err, value)
			}
		}
	}
	put("/config/colour", "blue")
	s := start(t, server, "kvorum", "sync", "/config/", dir)
	has("colour", "blue")
	put("/config/db/port", "5432")
	has("db/port", "5432")
	server.Kill()
	has("colour", "blue")
	server.Run(t)
	put("/config/colour", "red")
	has("colour", "red")
	s.interrupt()
	s.ends(int(exit.Interrupted))
}
