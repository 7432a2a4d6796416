//go:build process && unix

package releases

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestMachines_AreListedAndConfirmChanges(t *testing.T) {
	t.Parallel()
	const reports = "/kvorum/reports//c/"
	c := cluster.Start(t, cluster.Options{})
	member := c.User()
	member.Run("put /c/app/a 1")
	member.Run("put /c/app/b 1")
	c.EnableUsers(map[string][]string{
		"web": {"read --prefix /c/", "readwrite --prefix " + reports}, "ci": {"readwrite --prefix /c/app/", "read --prefix " + reports},
		"blind": {"readwrite --prefix /c/app/"},
	})
	proxy, dir := member.ViaProxy(""), t.TempDir()
	apply := func(code int, output, text string, flags ...string) {
		t.Helper()
		file := writeFile(t, dir, "c.yaml", text)
		proxy.Exits(code, output, "", append([]string{"apply", file, "/c/app/", "--prune", "--user=ci:pw"}, flags...)...)
	}
	apply(1, "no machine reports", "{a: 1, b: 1}", "--wait")
	proxy.Exits(10, "Nothing was changed", "apply", writeFile(t, dir, "c.yaml", "a: 9"), "/c/app/", "--wait",
		"--user=blind:pw")
	proxy.Exits(0, "/c/app/a\n1\n", "get", "/c/app/a", "--user=blind:pw")
	one := member.Start("sync", "/c/", dir+"/one", "--report", "--machine=one", "--user=web:pw")
	two := proxy.Start("sync", "/c/app/", dir+"/two", "--report", "--machine=two", "--user=web:pw",
		"--check=! grep -h bad {{.src}}/a")
	lists := func(user, want string) {
		t.Helper()
		for _, n := range []cluster.User{member, proxy} {
			wait.For(t, "the machines "+want, func() bool {
				return regexp.MustCompile(want).MatchString(n.As(user).Send("GET machines?prefix=/c/", "").Body)
			})
		}
	}
	lists("web", `"one".*"current".*"two".*"current"`)
	lists("ci", `"one".*"unknown".*"two".*"current"`)
	member.Want("GET machines", "", 401, "")

	apply(0, "", "{a: 2, b: 1}", "--wait")
	for _, name := range []string{"one/app/a", "two/a"} {
		if text, err := os.ReadFile(filepath.Join(dir, name)); string(text) != "2" {
			t.Errorf("after the wait, %s contains %q, %v", name, text, err)
		}
	}
	rejection := "two, " + dir + "/two: the check of " + dir + "/two failed: exit status 1: bad1"
	for range 2 { // the second run changes nothing
		apply(1, rejection, "{a: bad1, b: 1}", "--wait", "--show-values")
	}
	awaitFile(t, dir+"/two/a", "2")
	proxy.Exits(0, "failed", "machines", "/c/app", "--user=web:pw")
	apply(0, "", "{a: 3, b: 1}", "--wait")

	two.Signal(syscall.SIGSTOP)
	apply(1, "two, "+dir+"/two: ", "{a: 3}", "--wait=3s") // only a deletion
	lists("web", `"one".*"current".*"two".*"(behind|silent)"`)
	two.Signal(syscall.SIGCONT)
	apply(0, "", "{a: 3}", "--wait")
	one.Signal(syscall.SIGINT)
	one.ExitCode()
	lists("web", `\[\{"machine":"two"`)
}

// hides fails if the output of any of the commands contains a text.
func hides(n cluster.User, text, user string, commands ...string) {
	n.T().Helper()
	for _, command := range commands {
		p := n.Start(command + " --user=" + user + ":pw")
		p.ExitCode()
		if strings.Contains(p.Output(), text) {
			n.T().Errorf("%s shows %s to %s: %s", command, text, user, p.Output())
		}
	}
}

func TestReports_HaveThePermissionsOfTheirFolder(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	n := c.User()
	n.Run("put /pay/app/db SECRET")
	c.EnableUsers(map[string][]string{
		"pay":     {"readwrite --prefix /pay/", "readwrite --prefix " + machines.Root + "/pay/", "readwrite --prefix " + sharedReports},
		"shop":    {"readwrite --prefix /shop/", "readwrite --prefix " + machines.Root + "/shop/", "readwrite --prefix " + sharedReports},
		"earlier": {"read --prefix /pay/", "readwrite --prefix " + sharedReports},
	})
	dir, pay, shop := t.TempDir(), n.As("pay"), n.As("shop")
	sync := func(user string) (p *cluster.Command, id string) {
		p = n.Start("sync", "/pay/app/", dir+"/"+user, "--report", "--machine="+user, "--user="+user+":pw", "--check=! cat {{.src}}/db")
		return p, machines.Report{Machine: user, Target: dir + "/" + user}.ID()
	}
	_, id := sync("pay")
	earlier, earlierID := sync("earlier")
	earlier.Prints("readwrite --reports /pay/app/")
	pay.Await("GET machines", "SECRET")
	for _, id := range []string{id, earlierID} {
		shop.Await("GET machines", id+`","status":"failed"`)
		n.Exits(10, "--reports FOLDER", "drain", "kvorum-sync/"+id, "--user=shop:pw")
		shop.Want("PUT services/kvorum-sync/"+id+"/drain", "", 403, "")
	}
	hides(n, "SECRET", "shop", "machines", "doctor", "services kvorum-sync", "get --prefix "+sharedReports, "get --prefix "+machines.Root+"/pay/")
	n.Exits(0, "SECRET", "machines", "--user=pay:pw")
	pay.Want("GET findings", "", 200, "SECRET")
	n.As("root").Want("GET findings", "", 200, `reports to shop"`)

	// Changing the shared copy by its keys has no effect on the private one.
	n.Run("put --user=shop:pw " + sharedReports + ".drained/" + id + ` {"drained":"2026-01-01T00:00:00Z"}`)
	pay.Want("GET machines", "", 200, id+`","status":"failed"`)
	for _, id := range []string{id, earlierID} {
		n.Run("drain --user=pay:pw kvorum-sync/" + id)
		pay.Want("GET machines", "", 200, id+`","status":"drained"`)
		pay.Want("DELETE services/kvorum-sync/"+id+"/drain", "", 204, "")
		pay.Want("GET machines", "", 200, id+`","status":"failed"`)
	}

	n.Run("role revoke-permission shop --user=root:pw --prefix " + sharedReports)
	hides(n, "kvorum-sync", "root", "doctor")
	n.Exits(0, "No machine reports", "machines", "--user=shop:pw")
}

func TestReports_WorkWithTheLastRelease(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	binary := program.Build(t, program.Last().Commit)
	c := cluster.Start(t, cluster.Options{})
	n := c.User()
	n.Run("put /c/a 1")
	c.EnableUsers(map[string][]string{"team": {"readwrite --prefix /c/", "readwrite --prefix " + sharedReports}})
	old := func(args ...string) *cluster.Command {
		cmd := exec.Command(binary, append(args, "--endpoints="+n.Addr(), "--command-timeout=1m", "--dial-timeout=1m")...)
		cmd.Args[0] = "kvorum"
		return cluster.Launch(t, cmd)
	}
	dir := t.TempDir()
	template := "--template=" + writeFile(t, dir, "t", `{{key "c/a"}}`) + ":" + dir
	old("sync", "/", template+"/old", "--report", "--machine=old", "--user=root:pw") // its keys include the reports
	n.Start("sync", "/", template+"/all", "--report", "--machine=all", "--user=root:pw")
	n.Start("sync", "/c/", dir+"/new", "--report", "--machine=new", "--user=team:pw")
	wait.For(t, "three current machines", func() bool {
		return strings.Count(n.As("root").Send("GET machines", "").Body, `"current"`) == 3
	})
	const confirmed = "Confirmed by 3 machine reports"
	for _, user := range []string{"root", "team"} {
		n.Exits(0, confirmed, "apply", writeFile(t, dir, "c.yaml", "a: "+user), "/c/", "--wait", "--user="+user+":pw")
	}
	old("apply", writeFile(t, dir, "c.yaml", "a: 2"), "/c/", "--wait", "--user=team:pw").Prints(confirmed)
}

func TestApplyWait_ListsTheOutcomeOfEachMachine(t *testing.T) {
	t.Parallel()
	n := cluster.Start(t, cluster.Options{}).User()
	n.Run("put /c/a good")
	dir := t.TempDir()
	agents := map[string]*cluster.Command{}
	for name, flag := range map[string]string{
		"plain": "--exec=true", "gone": "--exec=true", "checks": "--check=grep good {{.src}}/a",
		"slow": "--exec=grep good " + dir + "/slow/a || ! until [ -e " + dir + "/go ]; do sleep 0.1; done",
	} {
		agents[name] = n.Start("sync", "/c/", dir+"/"+name, "--report", "--machine="+name, flag)
	}
	wait.For(t, "all machines", func() bool { return strings.Count(n.Send("GET machines", "").Body, `"current"`) == 4 })
	agents["gone"].Signal(syscall.SIGKILL)
	agents["gone"].ExitCode()
	apply := n.Start("apply", writeFile(t, dir, "c.yaml", "a: bad"), "/c/", "--wait=1h")
	n.Await("GET machines", `"failed"`)
	writeFile(t, dir, "go", "")
	n.Run("del --prefix " + sharedReports + "/gone-") // as its expiry would
	const want = "1 applied: plain\n1 rejected: checks\n1 broken: slow\n1 pending: gone\n"
	if code := apply.ExitCode(); code != 1 || !strings.Contains(apply.Output(), want) {
		t.Errorf("exit code %d: %s", code, apply.Output())
	}
}

func TestApplyWait_HidesValuesInTheErrorsOfMachines(t *testing.T) {
	t.Parallel()
	n := cluster.Start(t, cluster.Options{}).User()
	n.Run("put /c/a good")
	dir := t.TempDir()
	n.Start("sync", "/c/", dir+"/c", "--report", "--machine=m", "--check=! grep -v good {{.src}}/a")
	n.Await("GET machines", `"current"`)
	apply := n.Start("apply", writeFile(t, dir, "c.yaml", "a: hunter2"), "/c/", "--hide-values", "--wait=1h")
	if code := apply.ExitCode(); code != 1 || !strings.Contains(apply.Output(), "(hidden)") || strings.Contains(apply.Output(), "hunter2") {
		t.Errorf("exit code %d: %s", code, apply.Output())
	}
	n.Await("GET machines", "hunter2")
}
