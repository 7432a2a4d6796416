package clientcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestBackup(t *testing.T) {
	t.Setenv("KVORUM_BACKUP_TO", "")
	s, err := kvorum.Start(t.Context(), kvorum.Config{Temporary: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	endpoints := "--endpoints=" + s.ClientURLs()[0]
	// Servers save the changes of an empty store after revision 1, which a backup at 0 would not reach.
	if _, stdout, stderr := runCommand("kvorum", "", "backup", "now", t.TempDir(), endpoints); !strings.Contains(stdout, "Saved revision 1 with 0 keys") {
		t.Errorf("a backup of an empty store: %s%s", stdout, stderr)
	}
	if _, err := s.Client().Put(t.Context(), "a", "1"); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file := filepath.Join(t.TempDir(), "backup.db")
	damage := func() {
		files, _ := filepath.Glob(filepath.Join(dir, "*.zst"))
		if len(files) != 1 {
			t.Fatalf("files %v", files)
		}
		if err := os.Truncate(files[0], 100); err != nil {
			t.Fatal(err)
		}
	}
	damagePieces := func() {
		files, _ := filepath.Glob(filepath.Join(dir, "pieces", "*"))
		for _, file := range files {
			if err := os.Truncate(file, 10); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, c := range []struct {
		args   []string
		before func()
		code   int
		want   string
	}{
		{args: []string{"list"}, code: 128, want: "KVORUM_BACKUP_TO"},
		{args: []string{"list", dir}, want: "There is no backup."},
		{args: []string{"verify", dir}, code: 7, want: "there is no backup"},
		{args: []string{"now", dir, endpoints}, want: "Saved revision 2 with 1 keys"},
		{args: []string{"list"}, before: func() { t.Setenv("KVORUM_BACKUP_TO", dir) }, want: "revision 2."},
		{args: []string{"list", "-w", "json"}, want: `"revision":2,`},
		{args: []string{"verify"}, want: "revision 2: complete and undamaged"},
		{args: []string{"verify", endpoints}, before: damage, code: 1, want: "does not match its checksum"},
		{args: []string{"verify", endpoints}, code: 1, want: "Nothing was recorded"},
		{args: []string{"verify", "--endpoints=127.0.0.1:1"}, code: 1, want: "Nothing was recorded"},
		{args: []string{"now", "--pieces", endpoints}, want: "with 1 keys in"},
		{args: []string{"now", endpoints}, before: func() { t.Setenv("KVORUM_BACKUP_PIECES", "yes") }, want: "of which"},
		{args: []string{"now", endpoints}, before: func() { t.Setenv("KVORUM_BACKUP_PIECES", "some") }, code: 128, want: `not "some"`},
		{args: []string{"list"}, want: "revision 2."},
		{args: []string{"verify"}, want: "revision 2: complete and undamaged"},
		{args: []string{"verify", "--all", endpoints}, code: 1, want: "1 of 3 files are damaged"},
		{args: []string{"verify", "--all", endpoints}, code: 1, want: "revision 2: matches its checksums"},
		{args: []string{"download"}, code: 128, want: "the output file is missing"},
		{args: []string{"download", file, "--revision=9"}, code: 7, want: "there is no backup of revision 9"},
		{args: []string{"download", file}, want: "Revision 2 is in " + file},
		{args: []string{"now", endpoints, "--recipients=nonsense"}, before: func() { t.Setenv("KVORUM_BACKUP_PIECES", "") }, code: 1, want: "public keys for backups"},
		{args: []string{"now", endpoints, "--pieces"}, before: damagePieces, want: "Earlier backups are damaged"},
	} {
		if c.before != nil {
			c.before()
		}
		code, stdout, stderr := runCommand("kvorum", "", append([]string{"backup"}, c.args...)...)
		if code != c.code || !strings.Contains(stdout+stderr, c.want) {
			t.Errorf("backup %v: exit code %d, want %d with %q:\n%s%s", c.args, code, c.code, c.want, stdout, stderr)
		}
	}
	if _, stdout, stderr := runCommand("kvorum", "", "snapshot", "status", file); !strings.Contains(stdout, "2") {
		t.Errorf("what was downloaded: %s%s", stdout, stderr)
	}
	checkChecksumWarning(t, file)
}

// checkChecksumWarning changes a valid snapshot, and checks that only a wrong checksum causes an error, or a warning of etcdutl.
func checkChecksumWarning(t *testing.T, file string) {
	valid, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	wrong := append([]byte(nil), valid...)
	wrong[len(wrong)-1]++
	for name, content := range map[string][]byte{"valid": valid, "missing": valid[:len(valid)-32], "wrong": wrong} {
		if err := os.WriteFile(file, content, 0o600); err != nil {
			t.Fatal(err)
		}
		for _, args := range [][]string{{"snapshot", "status", file}, {"hashkv", file}} {
			for _, called := range []string{"kvorum", "etcdutl"} {
				code, stdout, stderr := runCommand(called, "", args...)
				fails := name == "wrong" && called == "kvorum"
				if (code != 0) != fails || stdout == "" || strings.Contains(stderr, "a restore would reject") != (name == "wrong") {
					t.Errorf("%s %v with a %s checksum: exit code %d:\n%s%s", called, args, name, code, stdout, stderr)
				}
			}
		}
	}
}

func TestBackupNow_RespectsTheDestination(t *testing.T) {
	//lint:ignore SA1019 Users have X25519 keys.
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	dir, public := t.TempDir(), key.Recipient().String()
	endpoints := func(flags ...string) string {
		s, err := kvorum.Start(t.Context(), kvorum.Config{Temporary: true, Flags: flags})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Close() })
		return "--endpoints=" + s.ClientURLs()[0]
	}
	own, foreign := endpoints("--backup-to="+dir, "--backup-recipients="+public), endpoints()
	wait.For(t, "the first backup", func() bool {
		_, stdout, _ := runCommand("kvorum", "", "backup", "list", dir)
		return strings.Contains(stdout, "true")
	})
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{dir + "/", own}, 0, "encrypted by the server"},
		{[]string{dir, own, "--recipients", public}, 0, "with 0 keys"},
		{[]string{dir, foreign}, 1, "--recipients"},
		{[]string{dir, foreign, "--recipients", public}, 1, "belongs to another cluster"},
	} {
		code, stdout, stderr := runCommand("kvorum", "", append([]string{"backup", "now"}, c.args...)...)
		if code != c.code || !strings.Contains(stdout+stderr, c.want) {
			t.Errorf("%v: exit code %d, want %d with %q:\n%s%s", c.args, code, c.code, c.want, stdout, stderr)
		}
	}
	plain, _ := filepath.Glob(filepath.Join(dir, "*.zst"))
	encrypted, _ := filepath.Glob(filepath.Join(dir, "*.db.zst.age"))
	if len(plain) > 0 || len(encrypted) != 3 {
		t.Errorf("plain: %v; encrypted: %v", plain, encrypted)
	}
}

func TestBackupVerify_ReportsDamageToTheCluster(t *testing.T) {
	var keys [2]string
	var public string
	for i := range keys {
		//lint:ignore SA1019 Users have X25519 keys.
		key, err := age.GenerateX25519Identity()
		if err != nil {
			t.Fatal(err)
		}
		keys[i], public = filepath.Join(t.TempDir(), "key.txt"), key.Recipient().String()
		if err := os.WriteFile(keys[i], []byte(key.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	s, err := kvorum.Start(t.Context(), kvorum.Config{
		Temporary: true, Flags: []string{"--backup-to=" + dir, "--backup-recipients=" + public, "--bcrypt-cost=4"},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	expect := func(line, want string) {
		t.Helper()
		_, stdout, stderr := runCommand("kvorum", "", append(strings.Fields(line), "--endpoints="+s.ClientURLs()[0])...)
		if !strings.Contains(stdout+stderr, want) {
			t.Fatalf("%s does not print %q:\n%s%s", line, want, stdout, stderr)
		}
	}
	var sums []string
	wait.For(t, "the first backup", func() bool {
		sums, _ = filepath.Glob(filepath.Join(dir, "*.db.zst.age.sha256"))
		return len(sums) > 0
	})
	verify := "backup verify --all " + dir
	expect(verify+" --identity "+keys[0], "could not be read, so they were not verified") // a wrong key is not damage

	for _, line := range []string{"user add root:r", "user add other:o", "user add operator:o", "user grant-role operator system:backup"} {
		expect(line, "")
	}
	expect("auth enable", "Enabled")
	if err := os.Truncate(strings.TrimSuffix(sums[0], ".sha256"), 100); err != nil {
		t.Fatal(err)
	}
	expect(verify+" --user other:o", "Nothing was recorded")
	expect(verify+" --user operator:o", "has recorded 1 of 1")
	expect("doctor --user root:r", "A backup is damaged")
}
