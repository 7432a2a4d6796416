package clientcmd

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// A configuration is changed by mistake, the mistake is found, and undone.
func TestHistory_UndoAMistake(t *testing.T) {
	s, err := kvorum.Start(t.Context(), kvorum.Config{Temporary: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	t.Setenv("KVORUM_ENDPOINTS", s.ClientURLs()[0])
	do := func(want string, args ...string) string {
		t.Helper()
		_, stdout, stderr := runCommand("kvorum", "", args...)
		if !strings.Contains(stdout+stderr, want) {
			t.Errorf("kvorum %v, want %q:\n%s%s", args, want, stdout, stderr)
		}
		return stdout + stderr
	}
	do("OK", "put", "/config/limits", "burst: 40\nrate: 100") // 2
	do("OK", "put", "/config/gone", "here")                   // 3
	do("OK", "put", "/other", "1")                            // 4
	wait.For(t, "the time of revision 4", func() bool { return !strings.Contains(do("", "history", "/other"), " now ") })
	before := time.Now()
	do("OK", "put", "/config/limits", "burst: 40\nrate: 900") // 5
	do("1", "del", "/config/gone")                            // 6
	do("OK", "put", "/config/new", "oops")                    // 7
	do("OK", "put", "/other", "2")                            // 8

	do("changed   burst: 40…", "history", "/config/limits")
	do("deleted", "history", "/config/gone")
	do(`"type":"created"`, "history", "/config/gone", "-w", "json")
	do("older changes", "history", "/config/gone", "--limit=1")
	do("no such key in the history", "history", "missing")

	at := before.UTC().Format(time.RFC3339Nano)
	do("rate: 100", "get", "/config/limits", "--at", at)
	do("-rate: 100\n+rate: 900\n", "diff", "/config/", "--from", at)
	do("/config/gone\n/config/limits\n/config/new\n", "diff", "/config/", "--from=4", "--to=7", "--keys-only")
	do(`"key":"/config/new","from":null`, "diff", "/config/", "--from=4", "-w=json")
	do("the history begins at "+before.UTC().Format("2006-"), "get", "/config/limits", "--at=24h")

	do("-rate: 900\n+rate: 100\n", "restore-prefix", "/config/", "--at", at, "--dry-run")
	do("rate: 900", "get", "/config/limits")
	do("deleted   /config/gone", "history", "--prefix", "/config/")
	do("changed   /config/limits", "history", "--prefix", "/config/")
	do("older changes", "history", "--prefix", "/config/", "--limit=1")
	events := do("created   /config/gone", "events", "/config/")
	if order := regexp.MustCompile(`created +/config/gone\n(.*\n)*.*changed +/config/limits\n.*deleted +/config/gone\n.*created +/config/new\n$`); !order.MatchString(events) || strings.Contains(events, "/other") {
		t.Errorf("all changes below /config/, oldest first:\n%s", events)
	}
	do("older changes", "events", "/config/", "--limit=2")
	do("history --prefix /config/", "history", "/config/")
	do(" events /config/", "history", "/config/")
	do(" events /config/", "history", "--prefix", "/config/")
	do("Restored 2 keys as of revision 4.\nDeleted 1 key that did not exist at revision 4.", "restore-prefix", "/config/", "--at", at)
	do("Nothing was changed", "restore-prefix", "/config/", "--at", at)
	do("/config/gone\nhere\n/config/limits\nburst: 40\nrate: 100\n/other\n2\n", "get", "/", "--prefix")
	do("Restored 2 keys as of revision 8.\nDeleted 1 key", "restore-prefix", "/config/", "--at=8") // as the command has said
	do("rate: 900", "get", "/config/limits")
	do("OK", "put", "/shop/a", "1") // 11
	do("OK", "put", "/shop/b", "1")
	do("2", "del", "--prefix", "/shop/")
	do(`2 keys were written later and deleted at revision 13. To get them back: kvorum restore-prefix "/shop/" --at 12`, "restore-prefix", "/shop/", "--at=10")
	do("+1", "diff", "/other", "--from=1h", "--to=4") // the store was empty an hour ago
	wait.For(t, "the first event", func() bool { return strings.Contains(do("", "events"), "is the leader") })
}
