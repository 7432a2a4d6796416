//go:build process && unix

package services

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/recipe/machines"
	"github.com/kvorum/kvorum/internal/testenv"
	releases "github.com/kvorum/kvorum/test/internal/program"
	"github.com/kvorum/kvorum/test/wait"
)

// enableUsers creates root, and a user for each entry with its permissions, as "read PREFIX". All have the password pw.
func (n node) enableUsers(users map[string][]string) {
	n.run("user add root:pw")
	n.run("user grant-role root root")
	for name, permissions := range users {
		n.run("role add " + name)
		for _, permission := range permissions {
			n.run("role grant-permission " + name + " " + permission + " --prefix")
		}
		n.run("user add " + name + ":pw")
		n.run("user grant-role " + name + " " + name)
	}
	n.run("auth enable")
}

func TestMachines_AreListedAndConfirmChanges(t *testing.T) {
	t.Parallel()
	const reports = "/kvorum/reports//c/"
	_, member := startMember(t)
	member.run("put /c/app/a 1")
	member.run("put /c/app/b 1")
	member.enableUsers(map[string][]string{
		"web": {"read /c/", "readwrite " + reports}, "ci": {"readwrite /c/app/", "read " + reports},
		"blind": {"readwrite /c/app/"},
	})
	proxy, dir := member.startProxy(), t.TempDir()
	apply := func(code int, output, text string, flags ...string) {
		t.Helper()
		file := writeFile(t, dir, "c.yaml", text)
		proxy.fails(code, output, append([]string{"apply", file, "/c/app/", "--prune", "--user=ci:pw"}, flags...)...)
	}
	apply(1, "no machine reports", "{a: 1, b: 1}", "--wait")
	proxy.fails(10, "Nothing was changed", "apply", writeFile(t, dir, "c.yaml", "a: 9"), "/c/app/", "--wait",
		"--user=blind:pw")
	proxy.fails(0, "/c/app/a\n1\n", "get", "/c/app/a", "--user=blind:pw")
	one := member.start("sync", "/c/", dir+"/one", "--report", "--machine=one", "--user=web:pw")
	two := proxy.start("sync", "/c/app/", dir+"/two", "--report", "--machine=two", "--user=web:pw",
		"--check=! grep -h bad {{.src}}/a")
	lists := func(user, want string) {
		t.Helper()
		for _, n := range []node{member, proxy} {
			wait.For(t, "the machines "+want, func() bool {
				return regexp.MustCompile(want).MatchString(n.as(user).send("GET machines?prefix=/c/", "").Body)
			})
		}
	}
	lists("web", `"one".*"current".*"two".*"current"`)
	lists("ci", `"one".*"unknown".*"two".*"current"`)
	member.want("GET machines", "", 401, "")

	apply(0, "", "{a: 2, b: 1}", "--wait")
	for _, name := range []string{"one/app/a", "two/a"} {
		if text, err := os.ReadFile(filepath.Join(dir, name)); string(text) != "2" {
			t.Errorf("after the wait, %s contains %q, %v", name, text, err)
		}
	}
	rejection := "two, " + dir + "/two: the check of " + dir + "/two failed: " +
		"! grep -h bad {{.src}}/a: exit status 1: bad1"
	for range 2 { // the second run changes nothing
		apply(1, rejection, "{a: bad1, b: 1}", "--wait")
	}
	awaitFile(t, dir+"/two/a", "2")
	proxy.fails(0, "failed", "machines", "/c/app", "--user=web:pw")
	apply(0, "", "{a: 3, b: 1}", "--wait")

	two.signal(syscall.SIGSTOP)
	apply(1, "two, "+dir+"/two: ", "{a: 3}", "--wait=3s") // only a deletion
	lists("web", `"one".*"current".*"two".*"(behind|silent)"`)
	two.signal(syscall.SIGCONT)
	apply(0, "", "{a: 3}", "--wait")
	one.signal(syscall.SIGINT)
	one.exit()
	lists("web", `\[\{"machine":"two"`)
}

const sharedReports = "/kvorum/services/kvorum-sync"

// hides fails if the output of any of the commands contains a text.
func (n node) hides(text, user string, commands ...string) {
	n.t.Helper()
	for _, command := range commands {
		p := n.start(strings.Fields(command + " --command-timeout=1m --dial-timeout=1m --user=" + user + ":pw")...)
		p.exit()
		if strings.Contains(p.text(), text) {
			n.t.Errorf("%s shows %s to %s: %s", command, text, user, p.text())
		}
	}
}

func TestReports_HaveThePermissionsOfTheirFolder(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	n.run("put /pay/app/db SECRET")
	n.enableUsers(map[string][]string{
		"pay":     {"readwrite /pay/", "readwrite " + machines.Root + "/pay/", "readwrite " + sharedReports},
		"shop":    {"readwrite /shop/", "readwrite " + machines.Root + "/shop/", "readwrite " + sharedReports},
		"earlier": {"read /pay/", "readwrite " + sharedReports},
	})
	dir, pay, shop := t.TempDir(), n.as("pay"), n.as("shop")
	sync := func(user string) (p *program, id string) {
		p = n.start("sync", "/pay/app/", dir+"/"+user, "--report", "--machine="+user, "--user="+user+":pw", "--check=! cat {{.src}}/db")
		return p, machines.Report{Machine: user, Target: dir + "/" + user}.ID()
	}
	_, id := sync("pay")
	earlier, earlierID := sync("earlier")
	earlier.prints("readwrite --reports /pay/app/")
	pay.awaits("GET machines", "SECRET")
	for _, id := range []string{id, earlierID} {
		shop.awaits("GET machines", id+`","status":"failed"`)
		n.fails(10, "--reports FOLDER", "drain", "kvorum-sync/"+id, "--user=shop:pw")
		shop.want("PUT services/kvorum-sync/"+id+"/drain", "", 403, "")
	}
	n.hides("SECRET", "shop", "machines", "doctor", "services kvorum-sync", "get --prefix "+sharedReports, "get --prefix "+machines.Root+"/pay/")
	n.fails(0, "SECRET", "machines", "--user=pay:pw")
	pay.want("GET findings", "", 200, "SECRET")
	n.as("root").want("GET findings", "", 200, `reports to shop"`)

	// Changing the shared copy by its keys has no effect on the private one.
	n.run("put --user=shop:pw " + sharedReports + ".drained/" + id + ` {"drained":"2026-01-01T00:00:00Z"}`)
	pay.want("GET machines", "", 200, id+`","status":"failed"`)
	for _, id := range []string{id, earlierID} {
		n.run("drain --user=pay:pw kvorum-sync/" + id)
		pay.want("GET machines", "", 200, id+`","status":"drained"`)
		pay.want("DELETE services/kvorum-sync/"+id+"/drain", "", 204, "")
		pay.want("GET machines", "", 200, id+`","status":"failed"`)
	}

	n.run("role revoke-permission shop --user=root:pw --prefix " + sharedReports)
	n.hides("kvorum-sync", "root", "doctor")
	n.fails(0, "No machine reports", "machines", "--user=shop:pw")
}

func TestReports_WorkWithVersion050(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	binary := releases.Build(t, releases.CommitOf("0.5.0"))
	_, n := startMember(t)
	n.run("put /c/a 1")
	n.enableUsers(map[string][]string{"team": {"readwrite /c/", "readwrite " + sharedReports}})
	old := func(args ...string) *program {
		cmd := exec.Command(binary, append(args, "--endpoints="+n.addr, "--command-timeout=1m", "--dial-timeout=1m")...)
		cmd.Args[0] = "kvorum"
		return start(t, cmd)
	}
	dir := t.TempDir()
	template := "--template=" + writeFile(t, dir, "t", `{{key "c/a"}}`) + ":" + dir
	old("sync", "/", template+"/old", "--report", "--machine=old", "--user=root:pw") // its keys include the reports
	n.start("sync", "/", template+"/all", "--report", "--machine=all", "--user=root:pw")
	n.start("sync", "/c/", dir+"/new", "--report", "--machine=new", "--user=team:pw")
	wait.For(t, "three current machines", func() bool {
		return strings.Count(n.as("root").send("GET machines", "").Body, `"current"`) == 3
	})
	const confirmed = "Confirmed by 3 machine reports"
	for _, user := range []string{"root", "team"} {
		n.fails(0, confirmed, "apply", writeFile(t, dir, "c.yaml", "a: "+user), "/c/", "--wait", "--user="+user+":pw")
	}
	old("apply", writeFile(t, dir, "c.yaml", "a: 2"), "/c/", "--wait", "--user=team:pw").prints(confirmed)
}

func TestApplyWait_ListsTheOutcomeOfEachMachine(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	n.run("put /c/a good")
	dir := t.TempDir()
	agents := map[string]*program{}
	for name, flag := range map[string]string{
		"plain": "--exec=true", "gone": "--exec=true", "checks": "--check=grep good {{.src}}/a",
		"slow": "--exec=grep good " + dir + "/slow/a || ! until [ -e " + dir + "/go ]; do sleep 0.1; done",
	} {
		agents[name] = n.start("sync", "/c/", dir+"/"+name, "--report", "--machine="+name, flag)
	}
	wait.For(t, "all machines", func() bool { return strings.Count(n.send("GET machines", "").Body, `"current"`) == 4 })
	agents["gone"].signal(syscall.SIGKILL)
	agents["gone"].exit()
	apply := n.start("apply", writeFile(t, dir, "c.yaml", "a: bad"), "/c/", "--wait=1h", "--command-timeout=1m", "--dial-timeout=1m")
	n.awaits("GET machines", `"failed"`)
	writeFile(t, dir, "go", "")
	n.run("del --prefix " + sharedReports + "/gone-") // as its expiry would
	const want = "1 applied: plain\n1 rejected: checks\n1 broken: slow\n1 pending: gone\n"
	if code := apply.exit(); code != 1 || !strings.Contains(apply.text(), want) {
		t.Errorf("exit code %d: %s", code, apply.text())
	}
}

func TestApplyWait_HidesValuesInTheErrorsOfMachines(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	n.run("put /c/a good")
	dir := t.TempDir()
	n.start("sync", "/c/", dir+"/c", "--report", "--machine=m", "--check=! grep -v good {{.src}}/a")
	n.awaits("GET machines", `"current"`)
	apply := n.start("apply", writeFile(t, dir, "c.yaml", "a: hunter2"), "/c/", "--hide-values", "--wait=1h", "--command-timeout=1m")
	if code := apply.exit(); code != 1 || !strings.Contains(apply.text(), "(hidden)") || strings.Contains(apply.text(), "hunter2") {
		t.Errorf("exit code %d: %s", code, apply.text())
	}
	n.awaits("GET machines", "hunter2")
}
