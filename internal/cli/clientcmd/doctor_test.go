package clientcmd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// clusterOutput is a server that answers GET cluster with todo, a list in JSON.
func clusterOutput(t *testing.T, now time.Time, todo string) (endpoint string) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"time": %q, "status": {"level": "good", "title": "Healthy.", "text": ""}, "todo": [%s],
			"members": [{"id": "1", "name": "m1", "answers": true, "client_urls": ["http://%s"]}, {"id": "2", "name": "m2", "answers": true, "client_urls": ["http://127.0.0.1:1"]}]}`,
			now.Format(time.RFC3339Nano), todo, r.Host)
	}))
	t.Cleanup(s.Close)
	return strings.TrimPrefix(s.URL, "http://")
}

func TestDoctor_AddsWhatAMemberCannotKnow(t *testing.T) {
	testenv.Parallel(t)
	now := time.Now()
	endpoint := clusterOutput(t, now.Add(-time.Hour), fmt.Sprintf(
		`{"level": "hint", "title": "There are no backups", "text": "Make some.", "commands": []},
		 {"level": "bad", "title": "m3 has not answered for", "since": %q, "text": "Start it.", "commands": ["start m3"]}`, now.Add(-time.Hour-4*time.Minute).Format(time.RFC3339Nano)))
	// The first endpoint is down.
	code, out, _ := runCommand("kvorum", "", "doctor", "--endpoints=127.0.0.1:1,"+endpoint)
	var got []string
	hour := regexp.MustCompile(`1h0m[\d.]+s`) // and what the request took
	for line := range strings.Lines(out) {
		if line[0] != ' ' && line != "\n" {
			got = append(got, hour.ReplaceAllString(strings.TrimSpace(line), "an hour"))
		}
	}
	want := []string{
		"Healthy.",
		"URGENT  m3 has not answered for 4 minutes",
		"SOON    The clock of this machine is an hour ahead of that of the cluster",
		"SOON    m2 works, but clients cannot reach it from here",
		"HINT    There are no backups",
	}
	if code != 1 || strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("exit code %d:\n%s", code, out)
	}
}

func TestDoctor_WithoutMembers(t *testing.T) {
	testenv.Parallel(t)
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "LOCK"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	code, out, _ := runCommand("kvorum", "", "doctor", "--endpoints=127.0.0.1:1", "--data-dir="+dir, "-w=json")
	for _, want := range []string{`"status":null`, `"title":"No member responds at 127.0.0.1:1"`, "connection refused", "The member in " + dir + " is not running"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %s in %s", want, out)
		}
	}
	if code != 1 {
		t.Errorf("exit code %d", code)
	}
}

// Every user may ask. Without a quorum, no user can log in.
func TestDoctor_Users(t *testing.T) {
	testenv.Parallel(t)
	cluster := kvorumtest.Start(t, 3, "--bcrypt-cost=4")
	endpoints := "--endpoints=" + strings.Join(cluster.Endpoints(), ",")
	for _, line := range []string{"user add root:r", "user grant-role root root", "user add watcher:w", "auth enable"} {
		if code, _, errs := runCommand("kvorum", "", append(strings.Fields(line), endpoints)...); code != 0 {
			t.Fatalf("%s: %s", line, errs)
		}
	}
	wait.For(t, "every member to ask for a user", func() bool {
		code, _, _ := runCommand("kvorum", "", "doctor", endpoints)
		return code == int(exit.Permission)
	})
	cluster.Kill(0)
	wait.For(t, "the verdict about one member", func() bool {
		_, out, _ := runCommand("kvorum", "", "doctor", "--user=watcher:w", endpoints)
		return strings.HasPrefix(out, "m0 is down. The cluster does not survive the loss of another member.")
	})
	stoppedLast := "--endpoints=" + cluster.Endpoints()[1] + "," + cluster.Endpoints()[0]
	if code, _, errs := runCommand("kvorum", "", "doctor", stoppedLast); code != int(exit.Permission) || !strings.Contains(errs, "add --user") {
		t.Errorf("without a user: exit code %d: %s", code, errs)
	}
	cluster.Kill(1)
	wait.For(t, "the lost quorum", func() bool {
		_, out, _ := runCommand("kvorum", "", "doctor", "--user=watcher:w", "--command-timeout=100ms", "--dial-timeout=100ms", endpoints)
		return strings.Contains(out, "users cannot log in")
	})
}
