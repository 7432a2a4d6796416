//go:build process && unix

package releases

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// TestSync_FollowsARestore restores a snapshot, after which the store uses the same revisions again.
func TestSync_FollowsARestore(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	server, member := c.Members[0], c.User()
	proxy, dir := member.ViaProxy(""), t.TempDir()
	member.Run("put /c/a good")
	proxy.Want("PUT services/web/n1", "addr=10.0.0.1:80&ttl=600", 200, "")
	member.Run("snapshot save " + filepath.Join(dir, "s.db"))
	template := writeFile(t, dir, "t", `{{key "a"}}{{range service "web"}} {{.Addr}}{{end}}`)
	files := []string{filepath.Join(dir, "direct"), filepath.Join(dir, "proxied")}
	member.Start("sync", "/c/", "--template="+template+":"+files[0])
	proxy.Start("sync", "/c/", "--template="+template+":"+files[1])
	contain := func(want string) {
		t.Helper()
		for _, file := range files {
			awaitFile(t, file, want)
		}
	}
	contain("good 10.0.0.1:80")
	member.Run("put /c/a bad")
	proxy.Want("PUT services/web/n2", "addr=10.0.0.2:80&ttl=600", 200, "")
	contain("bad 10.0.0.1:80 10.0.0.2:80")

	server.Restore(filepath.Join(dir, "s.db"))
	for range 5 {
		member.Want("POST /v2/keys/other?value=x", "", 201, "")
	}
	contain("good 10.0.0.1:80")
}

func wantAccess(t *testing.T, name string, mode os.FileMode, uid int) {
	t.Helper()
	info, err := os.Stat(name)
	must(t, err)
	if got := int(info.Sys().(*syscall.Stat_t).Uid); info.Mode() != mode || got != uid {
		t.Errorf("%s has the mode %v and the owner %d; want %v and %d", name, info.Mode(), got, mode, uid)
	}
}

// awaitReloaded waits until the reload command has ended. A file that is deleted earlier counts as moved by it.
func awaitReloaded(t *testing.T, dir string) {
	t.Helper()
	wait.For(t, "the reload command to end", func() bool {
		marks, _ := filepath.Glob(dir + "/*.kvorum-run")
		attributes := make([]byte, 4096)
		n, _ := unix.Listxattr(dir, attributes) // the file system may have none
		return len(marks) == 0 && !strings.Contains(string(attributes[:max(n, 0)]), "user.kvorum.run")
	})
}

// otherUser returns a user to whom this process may give files.
func otherUser() int {
	if os.Geteuid() == 0 {
		return 4242
	}
	return os.Geteuid()
}

func TestSync_RunsResourcesOfConfd(t *testing.T) {
	t.Parallel()
	n := cluster.Start(t, cluster.Options{}).User()
	dir, out := t.TempDir(), t.TempDir()
	must(t, os.MkdirAll(dir+"/conf.d/more", 0o755))
	must(t, os.Mkdir(dir+"/templates", 0o755))
	writeFile(t, dir, "templates/lb.tmpl", `{{getv "/name"}}:{{range gets "/up/*"}} {{base .Key}}={{.Value}}{{end}}`+
		`{{if exists "/upper"}} leak{{end}}`)
	writeFile(t, dir, "conf.d/a.toml", fmt.Sprintf(`[template]
prefix = "prod"
src = "lb.tmpl"
dest = "%s/lb.conf"
keys = ["/name", "/up/"]
mode = "0640"
uid = %d
colour = "blue"
check_cmd = "! grep bad {{.src}}"
reload_cmd = "cat %[1]s/lb.conf >>%[1]s/log; echo >>%[1]s/log"
`, out, otherUser()))
	writeFile(t, dir, "templates/env.tmpl", `{{getv "/none/x" "default"}}`)
	writeFile(t, out, "env.conf", "from the package")
	writeFile(t, dir, "conf.d/more/b.toml",
		fmt.Sprintf("[template]\nsrc='env.tmpl'\ndest='%s/env.conf'\nkeys=['/']\n"+
			"check_cmd='test -f %[1]s/lb.conf'", out))
	n.Run("put /prod/name shop")
	n.Run("put /prod/up/a 1")
	n.Run("put /prod/upper x")
	writeFile(t, out, ".kvorum-new-lb.conf-LEFT", "")
	n.Exits(0, "ignoring template.colour", "sync", "--confd", dir, "--once")
	awaitFile(t, out+"/env.conf", "default")
	wantAccess(t, out+"/lb.conf", 0o640, otherUser())

	p := n.Start("sync", "--confd", dir, "--report", "--machine=web1")
	n.Run("put /prod/up/b bad")
	p.Prints("the check of " + out + "/lb.conf failed")
	n.Await("GET machines?prefix=/prod/up/", `shop: a=1 b=bad","id"`)
	n.Await("GET machines?prefix=/other/", `"status":"current"`) // its prefix / includes the reports
	awaitFile(t, out+"/lb.conf", "shop: a=1")
	n.Run("apply " + writeFile(t, dir, "c.yaml", "name: store\nup: {b: 2}") + " /prod/")
	awaitFile(t, out+"/log", "shop: a=1\nstore: a=1 b=2\n")
	awaitReloaded(t, out)
	must(t, os.Remove(out+"/lb.conf"))
	awaitFile(t, out+"/log", "shop: a=1\nstore: a=1 b=2\nstore: a=1 b=2\n")
	wait.For(t, "temporary files to be removed", func() bool {
		left, _ := filepath.Glob(out + "/.*")
		return len(left) == 0
	})

	n.Exits(6, `there is no key "/name"`, "sync", "/test", "--confd", dir, "--once")
	writeFile(t, dir, "conf.d/c.toml", "[template]\nsrc = 5")
	n.Exits(3, "c.toml:2", "sync", "--confd", dir, "--once")
}

func TestSync_GuardsFiles(t *testing.T) {
	t.Parallel()
	n := cluster.Start(t, cluster.Options{}).User()
	dir := t.TempDir()
	files, conf := dir+"/files", dir+"/conf"
	template := "--template=" + writeFile(t, dir, "t", `{{range keys ""}}{{.Value}}{{end}}`) + ":" + conf
	n.Run("put /c/a 1")
	n.Run("sync /c/ --once " + files + " " + template)
	n.Run(fmt.Sprintf("sync /c/ --once %s %s --mode=600 --owner=%d", files, template, otherUser()))
	n.Run("del /c/a")
	n.Exits(7, "there are no keys", "sync", "/c/", "--once", files, template, "--exec=touch "+dir+"/ran")
	n.Run("put /c/a 2")
	n.Exits(1, "the check of "+files, "sync", "/c/", files, "--once", "--check=grep 1 {{.src}}/a")
	n.Exits(1, "the check of "+conf, "sync", "/c/", files, template, "--once", "--check=test -d {{.src}}")
	awaitFile(t, files+"/a", "1")
	awaitFile(t, conf, "1")

	n.Exits(1, "timed out after 1s", "sync", "/c/", files, template, "--once", "--exec=sleep 600", "--exec-timeout=1s")
	p := n.Start("sync", "/c/", files, template, "--exec=echo run >>"+dir+"/ran")
	awaitFile(t, dir+"/ran", "run\n") // although no file has changed since
	wantAccess(t, files+"/a", 0o600, otherUser())
	wantAccess(t, conf, 0o600, otherUser())
	awaitReloaded(t, files)
	must(t, os.Remove(files+"/a"))
	awaitFile(t, files+"/a", "2")
	n.Run("del /c/a") // a deletion that sync sees is intended
	awaitFile(t, conf, "")
	p.Signal(syscall.SIGINT)
	if code := p.ExitCode(); code != 5 {
		t.Errorf("exit code %d", code)
	}
}

// TestSync_FollowsThroughFailures also covers lock and elect, which use the same view.
func TestSync_FollowsThroughFailures(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	server, n := c.Members[0], c.User()
	dir := t.TempDir()
	n.Run("put /c/a saved")
	n.Run("put e/1 first")
	n.Run("snapshot save " + dir + "/s.db")
	p, listener := n.Start("sync", "/c/", dir+"/files", "--report"), n.Start("elect", "e", "--listen")
	rendering := n.Start("sync", "/c/", "--template="+writeFile(t, dir, "t", `{{keyOr "a" ""}}`)+":"+dir+"/conf")
	holder := n.Start("lock", "l", "--ttl=600")
	follows := func(value string) {
		t.Helper()
		awaitFile(t, dir+"/files/a", value)
		awaitFile(t, dir+"/conf", value)
		wait.For(t, "the leader "+value, func() bool { return strings.HasSuffix(listener.Output(), value+"\n") })
		n.Await("GET machines", `"status":"current"`)
	}
	set := func(value string) {
		n.Run("put /c/a " + value)
		n.Run("put e/1 " + value)
	}
	listener.Prints("first")
	holder.Prints("l/")
	awaitFile(t, dir+"/files/a", "saved")

	// An outage, during which the history is compacted.
	server.Kill()
	p.Prints("The files stay unchanged")
	for _, q := range []*cluster.Command{p, listener} {
		q.Signal(syscall.SIGSTOP)
	}
	server.Start()
	set("old")
	set("compacted")
	n.Run("compaction " + n.Revision())
	for _, q := range []*cluster.Command{p, listener} {
		q.Signal(syscall.SIGCONT)
	}
	follows("compacted")

	// A restore, after which the store reuses revisions.
	server.Restore(dir + "/s.db")
	awaitFile(t, dir+"/files/a", "saved")
	holder.Prints("the lock was lost")
	set("restored")
	follows("restored")

	// A new cluster at the same address.
	server.BootstrapAgain()
	p.Prints("There are no keys")
	n.Await("GET machines", `"status":"failed"`)
	awaitFile(t, dir+"/files/a", "restored")
	rendering.Prints("There are no keys")
	awaitFile(t, dir+"/conf", "restored")
	set("replaced")
	follows("replaced")
}

func TestSync_ReportsNoCommandLine(t *testing.T) {
	t.Parallel()
	n := cluster.Start(t, cluster.Options{}).User()
	n.Run("put /c/a 1")
	for flag, want := range map[string]string{"check": "the check of", "exec": "the reload of", "health": "the health check failed"} {
		n.Start("sync", "/c/", t.TempDir(), "--report", "--machine="+flag, "--"+flag+"=false --password=hunter2")
		n.Await("GET machines", want)
	}
	if stored := n.Run("get --prefix /kvorum/"); strings.Contains(stored, "hunter2") {
		t.Errorf("the store has:\n%s", stored)
	}
}
