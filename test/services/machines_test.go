//go:build unix

package services

import (
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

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
	const reports = "/kvorum/services/kvorum-sync"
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
				return regexp.MustCompile(want).MatchString(n.as(user).send("GET machines", "").body)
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
