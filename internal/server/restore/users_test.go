package restore_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// restoredUsers returns whether authentication is enabled after a restore, the names of the users, and the warning.
func restoredUsers(t *testing.T, o restore.ArchiveOptions) (users, warning string) {
	t.Helper()
	o.DataDir = t.TempDir()
	r, err := restore.FromArchive(t.Context(), o)
	must(t, err)
	m, err := state.Open(state.Options{Dir: filepath.Join(o.DataDir, "table")})
	must(t, err)
	defer m.Close()
	users = fmt.Sprint(m.View().Users().Enabled())
	for _, u := range m.View().Users().Users() {
		users += " " + u.Name
	}
	return users, r.Warning
}

func TestFromArchive_NeverReopensAccessSilently(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	backups, ctx := t.TempDir(), t.Context()
	s := start(t, kvorum.Config{Temporary: true, ListenClientURLs: []string{"http://127.0.0.1:0"},
		Flags: []string{"--backup-to=" + backups, "--backup-changes-interval=1s", "--bcrypt-cost=4"}})
	a, c := archiveIn(t, backups), s.Client()
	done := func(_ any, err error) { t.Helper(); must(t, err) }
	expect := func(o restore.ArchiveOptions, wantUsers string, wantWarnings ...string) {
		t.Helper()
		users, warning := restoredUsers(t, o)
		if users != wantUsers || len(wantWarnings) == 0 && warning != "" {
			t.Errorf("restored %q with the warning %q, want %q", users, warning, wantUsers)
		}
		for _, want := range wantWarnings {
			if !strings.Contains(warning, want) {
				t.Errorf("the warning %q lacks %q", warning, want)
			}
		}
	}
	newest := fromArchive(backups, "")
	atRevision := func(n int64) restore.ArchiveOptions { o := newest; o.Revision, o.OldUsers = n, true; return o }

	awaitSaved(t, a, 1)
	open := put(t, c, "a")
	done(c.UserAdd(ctx, "root", "secret"))
	done(c.UserGrantRole(ctx, "root", "root"))
	done(c.UserAdd(ctx, "former", "secret"))
	awaitSaved(t, a, put(t, c, "b"))
	awaitSaved(t, a, put(t, c, "c"))
	enabled := put(t, c, "d")
	beforeEnabled := newest
	beforeEnabled.At = awaitSaved(t, a, enabled).Latest().Time

	// Nothing else changes, and the revision of the users stays the same.
	done(c.AuthEnable(ctx))
	wait.For(t, "authentication to be saved", func() bool {
		return awaitSaved(t, a, enabled).Latest().Time.After(beforeEnabled.At)
	})
	expect(newest, "true former root")
	expect(atRevision(enabled), "true former root", "close to the restored state")

	root, err := clientv3.New(clientv3.Config{Endpoints: s.ClientURLs(), Username: "root", Password: "secret",
		Logger: zap.NewNop()})
	must(t, err)
	defer root.Close()
	done(root.UserDelete(ctx, "former"))
	removed := put(t, root, "e") // usually in the middle of a file
	awaitSaved(t, a, put(t, root, "f"))
	if users, _ := restoredUsers(t, atRevision(removed)); users != "true root" {
		t.Errorf("after the removal, restored %q", users)
	}
	expect(newest, "true root")
	expect(beforeEnabled, "true root")
	beforeEnabled.OldUsers = true
	expect(beforeEnabled, "false former root", "DISABLED", `again: "former"`)
	if _, warning := restoredUsers(t, atRevision(open)); !strings.Contains(warning, "DISABLED") {
		t.Errorf("before authentication, the warning is %q", warning)
	}
}
