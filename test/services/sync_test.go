//go:build process && unix

package services

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/wait"
)

// fails runs kvorum, and checks its exit code and that its output contains a text.
func (n node) fails(code int, text string, args ...string) {
	n.t.Helper()
	p := n.start(append(args, "--command-timeout=1m", "--dial-timeout=1m")...)
	if got := p.exit(); got != code || !strings.Contains(p.text(), text) {
		n.t.Fatalf("kvorum %q: exit code %d and %q; want %d and %q", args, got, p.text(), code, text)
	}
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
		return len(marks) == 0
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
	_, n := startMember(t)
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
	n.run("put /prod/name shop")
	n.run("put /prod/up/a 1")
	n.run("put /prod/upper x")
	writeFile(t, out, ".kvorum-new-lb.conf-LEFT", "")
	n.fails(0, "ignoring template.colour", "sync", "--confd", dir, "--once")
	awaitFile(t, out+"/env.conf", "default")
	wantAccess(t, out+"/lb.conf", 0o640, otherUser())

	p := n.start("sync", "--confd", dir, "--report", "--machine=web1")
	n.run("put /prod/up/b bad")
	p.prints("the check of " + out + "/lb.conf failed")
	n.awaits("GET machines?prefix=/prod/up/", `shop: a=1 b=bad","id"`)
	n.awaits("GET machines?prefix=/other/", `"status":"current"`) // its prefix / includes the reports
	awaitFile(t, out+"/lb.conf", "shop: a=1")
	n.run("apply " + writeFile(t, dir, "c.yaml", "name: store\nup: {b: 2}") + " /prod/")
	awaitFile(t, out+"/log", "shop: a=1\nstore: a=1 b=2\n")
	awaitReloaded(t, out)
	must(t, os.Remove(out+"/lb.conf"))
	awaitFile(t, out+"/log", "shop: a=1\nstore: a=1 b=2\nstore: a=1 b=2\n")
	wait.For(t, "temporary files to be removed", func() bool {
		left, _ := filepath.Glob(out + "/.*")
		return len(left) == 0
	})

	n.fails(6, `there is no key "/name"`, "sync", "/test", "--confd", dir, "--once")
	writeFile(t, dir, "conf.d/c.toml", "[template]\nsrc = 5")
	n.fails(3, "c.toml:2", "sync", "--confd", dir, "--once")
}

func TestSync_GuardsFiles(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	dir := t.TempDir()
	files, conf := dir+"/files", dir+"/conf"
	template := "--template=" + writeFile(t, dir, "t", `{{range keys ""}}{{.Value}}{{end}}`) + ":" + conf
	n.run("put /c/a 1")
	n.run("sync /c/ --once " + files + " " + template)
	n.run(fmt.Sprintf("sync /c/ --once %s %s --mode=600 --owner=%d", files, template, otherUser()))
	n.run("del /c/a")
	n.fails(7, "there are no keys", "sync", "/c/", "--once", files, template, "--exec=touch "+dir+"/ran")
	n.run("put /c/a 2")
	n.fails(1, "the check of "+files, "sync", "/c/", files, "--once", "--check=grep 1 {{.src}}/a")
	n.fails(1, "the check of "+conf, "sync", "/c/", files, template, "--once", "--check=test -d {{.src}}")
	awaitFile(t, files+"/a", "1")
	awaitFile(t, conf, "1")

	n.fails(1, "timed out after 1s", "sync", "/c/", files, template, "--once", "--exec=sleep 600", "--exec-timeout=1s")
	p := n.start("sync", "/c/", files, template, "--exec=echo run >>"+dir+"/ran")
	awaitFile(t, dir+"/ran", "run\n") // although no file has changed since
	wantAccess(t, files+"/a", 0o600, otherUser())
	wantAccess(t, conf, 0o600, otherUser())
	awaitReloaded(t, files)
	must(t, os.Remove(files+"/a"))
	awaitFile(t, files+"/a", "2")
	n.run("del /c/a") // a deletion that sync sees is intended
	awaitFile(t, conf, "")
	p.signal(syscall.SIGINT)
	if code := p.exit(); code != 5 {
		t.Errorf("exit code %d", code)
	}
}

func TestSync_RendersEmptyFolder(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	dir := t.TempDir()
	conf := writeFile(t, dir, "conf", "server dead;")
	template := "--template=" + writeFile(t, dir, "t", `{{range keys ""}}server {{.Value}};{{end}}`) + ":" + conf
	n.fails(7, "add --allow-empty", "sync", "/lb/", "--once", template)
	n.fails(0, `Warning: there are no keys below "/lb/"`, "sync", "/lb/", "--once", template, "--allow-empty")
	awaitFile(t, conf, "")

	// A template that is itself a key takes effect in the same run.
	for _, text := range []string{"first", "second"} {
		n.run("put /c/t " + text)
		if text == "first" {
			n.run("sync /c/ --once " + dir + "/files")
		}
		n.run(fmt.Sprintf("sync /c/ --once %s/files --template=%[1]s/files/t:%s", dir, conf))
		awaitFile(t, conf, text)
	}
}

// TestSync_FollowsThroughFailures also covers lock and elect, which use the same view.
func TestSync_FollowsThroughFailures(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	server, n := startMember(t)
	dir := t.TempDir()
	n.run("put /c/a saved")
	n.run("put e/1 first")
	n.run("snapshot save " + dir + "/s.db")
	p, listener := n.start("sync", "/c/", dir+"/files", "--report"), n.start("elect", "e", "--listen")
	rendering := n.start("sync", "/c/", "--template="+writeFile(t, dir, "t", `{{keyOr "a" ""}}`)+":"+dir+"/conf")
	holder := n.start("lock", "l", "--ttl=600")
	follows := func(value string) {
		t.Helper()
		awaitFile(t, dir+"/files/a", value)
		awaitFile(t, dir+"/conf", value)
		wait.For(t, "the leader "+value, func() bool { return strings.HasSuffix(listener.text(), value+"\n") })
		n.awaits("GET machines", `"status":"current"`)
	}
	set := func(value string) {
		n.run("put /c/a " + value)
		n.run("put e/1 " + value)
	}
	listener.prints("first")
	holder.prints("l/")
	awaitFile(t, dir+"/files/a", "saved")

	// An outage, during which the history is compacted.
	server.Kill()
	p.prints("The files stay unchanged")
	for _, q := range []*program{p, listener} {
		q.signal(syscall.SIGSTOP)
	}
	server.Run(t)
	set("old")
	set("compacted")
	n.run("compaction " + n.revision())
	for _, q := range []*program{p, listener} {
		q.signal(syscall.SIGCONT)
	}
	follows("compacted")

	// A restore, after which the store reuses revisions.
	server.Kill()
	must(t, os.RemoveAll(server.DataDir))
	n.run("snapshot restore " + dir + "/s.db --data-dir=" + server.DataDir + " --name=m1 --initial-cluster-token=" +
		server.Token + " --initial-cluster=m1=" + server.PeerURL() +
		" --initial-advertise-peer-urls=" + server.PeerURL())
	server.Run(t)
	awaitFile(t, dir+"/files/a", "saved")
	holder.prints("the lock was lost")
	set("restored")
	follows("restored")

	// A new cluster at the same address.
	server.Kill()
	must(t, os.RemoveAll(server.DataDir))
	server.Token = "another"
	process.RunAll(t, []*process.Server{server})
	p.prints("There are no keys")
	n.awaits("GET machines", `"status":"failed"`)
	awaitFile(t, dir+"/files/a", "restored")
	rendering.prints("There are no keys")
	awaitFile(t, dir+"/conf", "restored")
	set("replaced")
	follows("replaced")
}

func TestSync_WarnsOfWhatFilesLose(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	dir := t.TempDir()
	template := writeFile(t, dir, "t", `{{key "a"}}{{service "web" "any"}}`)
	n.run("put /c/a 1")
	n.run("export /c/ " + dir + "/exported")
	n.run("sync /c/ --once " + dir + "/synced")
	n.run("put /c/a 2")
	for file, command := range map[string]string{
		"conf":       "sync /c/ --once --template=" + template + ":" + dir + "/conf",
		"synced/a":   "sync /c/ --once " + dir + "/synced",
		"exported/a": "export /c/ " + dir + "/exported",
		"c.yaml":     "export /c/ " + dir + "/c.yaml",
		"s.db":       "snapshot save " + dir + "/s.db",
	} {
		must(t, os.Link(writeFile(t, dir, file, "old"), t.TempDir()+"/link"))
		output := n.run(command)
		if !strings.Contains(output, "its other hard links keep the old content") ||
			file == "conf" && !strings.Contains(output, `no instance of web has the tag "any"`) {
			t.Errorf("%s prints %q", command, output)
		}
	}
}

func TestSync_PrintsGrantsThatWork(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	n.run("put /c/a 1")
	n.enableUsers(map[string][]string{"web": {"read /other/"}})
	dir := t.TempDir()
	args := []string{
		"sync", "/c/", "--once", "--user=web:pw", "--command-timeout=1m", "--dial-timeout=1m",
		"--template=" + writeFile(t, dir, "t", `{{key "a"}}{{service "db"}}`) + ":" + dir + "/conf",
	}
	for _, subject := range []string{"the prefix /c/", "the service db"} {
		p := n.start(args...)
		code := p.exit()
		grant := regexp.MustCompile(`role grant-permission (?:ROLE|web) ([^"\n]*)`).FindStringSubmatch(p.text())
		if code == 0 || grant == nil || !strings.Contains(p.text(), subject) || strings.Contains(p.text(), "rpc") {
			t.Fatalf("without access to %s: exit code %d and %q", subject, code, p.text())
		}
		n.run("role grant-permission web " + grant[1] + " --user=root:pw")
	}
	n.fails(0, "written", args...)
}
