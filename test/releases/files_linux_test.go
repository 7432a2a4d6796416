package releases

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func wantModes(t *testing.T, dir string, want map[string]fs.FileMode) {
	t.Helper()
	for name, mode := range want {
		info, err := os.Stat(dir + "/" + name)
		must(t, err)
		if got := info.Mode().Perm(); got != mode {
			t.Errorf("%s has the mode %#o, want %#o", name, got, mode)
		}
	}
}

func TestNewFiles_ArePrivate(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n, dir := c.User(), t.TempDir()
		template := "--template=" + writeFile(t, dir, "t", `{{key "db/a"}}`) + ":" + dir
		must(t, os.Chmod(writeFile(t, dir, "existing", "old"), 0o664))
		for _, key := range []string{"db/a", "later"} {
			n.RunAll("put /c/"+key+" 1", "export /c/ "+dir+"/c.yaml", "export /c/ "+dir+"/exported",
				"sync /c/ --once "+dir+"/synced "+template+"/rendered "+template+"/existing",
				fmt.Sprintf("sync /c/ --once --owner=:%d %s/group", os.Getegid(), dir), "sync /c/ --once --mode=644 "+dir+"/open")
		}
		wantModes(t, dir, map[string]fs.FileMode{
			"c.yaml": 0o600, "exported/db/a": 0o600, "exported/later": 0o600, "synced/db/a": 0o600, "synced/later": 0o600, "rendered": 0o600,
			"group/db/a": 0o640, "group/later": 0o640, "open/db/a": 0o644, "open/db": 0o755, "existing": 0o664,
		})

		// A file that the operator has opened stays open if its key returns.
		must(t, os.Chmod(dir+"/synced/later", 0o644))
		sync := "sync /c/ --once " + dir + "/synced"
		n.RunAll("del /c/later", sync, "put /c/later 2", sync)
		wantModes(t, dir, map[string]fs.FileMode{"synced/later": 0o644})
	})
}

// Later versions must keep reading these states: that of version 0.11.0, and that of a directory with private files.
func TestSync_KeepsTheModesOfItsDirectory(t *testing.T) {
	const state = "# The other files in this directory are a copy of a folder of keys.\nrevision: 2\nkeys: {}\nfolder: /c/\nfiles: a\n"
	for text, mode := range map[string]fs.FileMode{state: 0o644, state + "# new files: private\n": 0o600} {
		cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
			n, dir := c.User(), t.TempDir()
			writeFile(t, dir, ".kvorum.yaml", text)
			for _, key := range []string{"a", "b"} {
				n.RunAll("put /c/"+key+" 1", "sync /c/ --once "+dir)
				wantModes(t, dir, map[string]fs.FileMode{key: mode})
			}
		})
	}
}

func TestSyncOnce_FailsForAnEmptyFolderAndANewTarget(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n, dir := c.User(), t.TempDir()
		template := "--template=" + writeFile(t, dir, "t", `{{keyOr "a" "default"}}`) + ":"
		for name, argument := range map[string]string{dir + "/files": "", dir + "/rendered": template} {
			n.Exits(int(exit.NotFound), "add --allow-empty", "sync /typo/ --once", argument+name)
			if errorOf(os.Stat(name)) == nil {
				t.Errorf("%s was created", name)
			}
			n.Run("sync /typo/ --once --allow-empty", argument+name)
			n.Run("sync /typo/ --once", argument+name) // it is no longer new
		}
	})
}

// pipeOf returns the name of a pipe that delivers a text, like a shell's <(command).
func pipeOf(t *testing.T, text string) string {
	r, w, err := os.Pipe()
	must(t, err)
	t.Cleanup(func() { r.Close() })
	must(t, errorOf(w.WriteString(text)))
	must(t, w.Close())
	return fmt.Sprint("/dev/fd/", r.Fd())
}

func TestPipes_AreReadOnce(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n, out := c.User(), t.TempDir()+"/out"
		n.Run("put /c/a old")
		export := strings.Replace(n.Run("export /c/"), "old", "new", 1)
		n.Run("apply --format=yaml", pipeOf(t, export), "/c/")

		template := pipeOf(t, `{{key "a"}}`) + ":" + out
		n.Run("sync /c/ --once --template", template)
		n.Exits(int(exit.InvalidInput), "empty pipe", "sync /c/ --once --template", pipeOf(t, "")+":"+out)
		awaitFile(t, out, "new")
	})
}
