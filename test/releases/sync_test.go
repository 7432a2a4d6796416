package releases

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestSync_WarnsOnceAndContinuesAtTheQuotaOfWatchers(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		n.Run("put /shop/a 1")
		c.EnableUsers(map[string][]string{"team": {"readwrite --prefix /shop/"}})
		n.Run("quota set --for-user team --watchers 1 --user=root:pw")
		n.Start("watch", "/shop/a", "--rev=1", "--user=team:pw").Prints("PUT")

		dir := t.TempDir()
		agent := n.Start("sync", "/shop/", dir, "--user=team:pw")
		const warning = "raise it. Until then, changes arrive up to 10s late."
		agent.Prints(warning)
		for _, value := range []string{"2", "3"} {
			n.Run("put /shop/a " + value + " --user=team:pw")
			awaitFile(t, dir+"/a", value)
		}
		if text := agent.Output(); strings.Count(text, warning) != 1 || strings.Contains(text, "member responds") {
			t.Errorf("the log is:\n%s", text)
		}
	})
}

func TestSync_RendersEmptyFolder(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		dir := t.TempDir()
		conf := writeFile(t, dir, "conf", "server dead;")
		template := "--template=" + writeFile(t, dir, "t", `{{range keys ""}}server {{.Value}};{{end}}`) + ":" + conf
		n.Exits(7, "add --allow-empty", "sync", "/lb/", "--once", template)
		n.Exits(0, `Warning: there are no keys below "/lb/"`, "sync", "/lb/", "--once", template, "--allow-empty")
		awaitFile(t, conf, "")

		// A template that is itself a key takes effect in the same run.
		for _, text := range []string{"first", "second"} {
			n.Run("put /c/t " + text)
			if text == "first" {
				n.Run("sync /c/ --once " + dir + "/files")
			}
			n.Run(fmt.Sprintf("sync /c/ --once %s/files --template=%[1]s/files/t:%s", dir, conf))
			awaitFile(t, conf, text)
		}
	})
}

func TestSync_WarnsOfWhatFilesLose(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		dir := t.TempDir()
		template := writeFile(t, dir, "t", `{{key "a"}}{{service "web" "any"}}`)
		n.Run("put /c/a 1")
		n.Run("export /c/ " + dir + "/exported")
		n.Run("sync /c/ --once " + dir + "/synced")
		n.Run("put /c/a 2")
		for file, command := range map[string]string{
			"conf":       "sync /c/ --once --template=" + template + ":" + dir + "/conf",
			"synced/a":   "sync /c/ --once " + dir + "/synced",
			"exported/a": "export /c/ " + dir + "/exported",
			"c.yaml":     "export /c/ " + dir + "/c.yaml",
			"s.db":       "snapshot save " + dir + "/s.db",
		} {
			must(t, os.Link(writeFile(t, dir, file, "old"), t.TempDir()+"/link"))
			output := n.Run(command)
			if !strings.Contains(output, "its other hard links keep the old content") ||
				file == "conf" && !strings.Contains(output, `no instance of web has the tag "any"`) {
				t.Errorf("%s prints %q", command, output)
			}
		}
	})
}

func TestSync_PrintsGrantsThatWork(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		n.Run("put /c/a 1")
		c.EnableUsers(map[string][]string{"web": {"read --prefix /other/"}})
		dir := t.TempDir()
		args := []string{
			"sync", "/c/", "--once", "--user=web:pw",
			"--template=" + writeFile(t, dir, "t", `{{key "a"}}{{service "db"}}`) + ":" + dir + "/conf",
		}
		for _, subject := range []string{"the prefix /c/", "the service db"} {
			p := n.Start("", args...)
			code := p.ExitCode()
			grant := regexp.MustCompile(`role grant-permission (?:ROLE|web) ([^"\n]*)`).FindStringSubmatch(p.Output())
			if code == 0 || grant == nil || !strings.Contains(p.Output(), subject) || strings.Contains(p.Output(), "rpc") {
				t.Fatalf("without access to %s: exit code %d and %q", subject, code, p.Output())
			}
			n.Run("role grant-permission web " + grant[1] + " --user=root:pw")
		}
		n.Exits(0, "written", "", args...)
	})
}

func TestSync_StartsDuringAnOutage(t *testing.T) {
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		m, dir := c.Members[0], t.TempDir()
		must(t, errorOf(c.Store().Put(within(t), "/app/a", "1")))
		m.Kill()
		defer m.User().Start("sync", "/app/", dir, "--user=app:secret").Stop()
		time.Sleep(15 * time.Second)
		m.Launch()
		wait.For(t, "the file", func() bool { return errorOf(os.Stat(filepath.Join(dir, "a"))) == nil })
	})
}
