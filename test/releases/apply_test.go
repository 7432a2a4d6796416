package releases

import (
	"os"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestApply_ShowsValuesOnlyOnRequest(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		n.WithInput("pool: 1").Run("apply /c/ -m first")
		for _, command := range []string{"apply /c/ --prune", "release rollback /c/ 1"} {
			for flags, shows := range map[string]bool{"": false, "--show-values": true, "--dry-run": true, "--dry-run --hide-values": false} {
				n.Run("put /c/password hunter2")
				out := n.WithInput("pool: 1").Run(command + " " + flags)
				if strings.Contains(out, "hunter2") != shows || !strings.Contains(out, "--- password") {
					t.Errorf("%s %s prints:\n%s", command, flags, out)
				}
			}
		}
	})
}

func TestApply_RejectsValuesThatDoNotParse(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		invalid := n.WithInput("a.json: '{'")
		invalid.Exits(int(exit.InvalidInput), "--allow-invalid", "apply /c/")
		const edit = `{"key":"L2MvYi5qc29u","value":"ew==","message":"why"}` // /c/b.json and {
		n.Want("POST releases/edit?prefix=/c/", edit, 400, "validate=false")
		const put = `{"operation":"put","keys":["L2MvYi5qc29u"],"content":"ew=="`
		n.Want("POST plan", put+"}", 200, `"steps":[],"invalid":true`)
		n.Want("POST plan", put+`,"force":true}`, 200, `"txn"`)
		n.Exits(int(exit.NotFound), "no keys", "export /c/")

		invalid.Exits(0, "Changed 1 key", "apply /c/ --allow-invalid")
		n.Want("POST releases/edit?prefix=/c/&validate=false", edit, 200, `"status":"released"`)
	})
}

func TestApply_PrunesNoKeyOfASkippedFile(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n, dir := c.User(), t.TempDir()
		must(t, os.Mkdir(dir+"/.ssh", 0o700))
		for _, name := range []string{"pool", ".env", ".ssh/config", ".gone"} {
			writeFile(t, dir, name, "1")
		}
		n.Run("apply --dotfiles", dir, "/c/")
		must(t, os.Remove(dir+"/.gone"))
		n.Exits(0, "2 keys of skipped files: not deleted", "apply --prune", dir, "/c/")
		if got := strings.Fields(n.Run("get --prefix --keys-only /c/")); strings.Join(got, " ") != "/c/.env /c/.ssh/config /c/pool" {
			t.Errorf("the keys are %q", got)
		}
	})
}

func TestPruneAndRollback_SpareKeysWithATTL(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Flags: []string{"--enable-v2=true"}}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		n.WithInput("pool: 1").Run("apply /c/ -m first")
		n.Want("PUT /v2/keys/c/leader?value=web1&ttl=600", "", 201, "")
		n.WithInput("pool: 2").Exits(0, "1 key with a TTL: not changed", "apply /c/ --prune")
		n.Run("release rollback /c/ 1")
		n.Run("put /c/pool 3")
		n.Want("POST releases/rollback?prefix=/c/&to=1", "", 200, "")
		n.Exits(0, "/c/leader\nweb1\n/c/pool\n1\n", "get --prefix /c/")
	})
}

func TestApply_CreatesNoKeyThatMayHaveBeenDeleted(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n, file := c.User(), t.TempDir()+"/c.yaml"
		n.RunAll("put /c/a 1", "put /c/host 1", "export /c/ "+file, "del /c/host", "put /other 1")
		n.Run("compaction " + n.Revision())
		n.Exits(1, "1 key may have been deleted since the export: host", "apply", file, "/c/")
		n.Exits(0, "Changed 1 key", "apply --force", file, "/c/")
	})
}

func TestApply_RejectsLargeInputUnread(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n, dir := c.User(), t.TempDir()
		file := writeFile(t, dir, "c.yaml", "")
		must(t, os.Truncate(file, 1<<30+1)) // it takes no space
		n.Exits(int(exit.InvalidInput), "the limit is 1024 MiB", "apply", file, "/c/")
		n.Exits(int(exit.InvalidInput), "c.yaml: the input is too large", "apply", dir, "/c/")
		n.Exits(int(exit.InvalidInput), "the limit is 64 MiB", "sync /c/ --template", file+":"+dir+"/out")
	})
}
