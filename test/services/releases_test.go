//go:build process && unix

package services

import (
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/recipe/machines"
	"github.com/kvorum/kvorum/internal/recipe/release"
	"github.com/kvorum/kvorum/internal/testenv"
)

func TestApply_ValidatesBeforeWriting(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	n.run("put /c/kept 1")
	file, before := writeFile(t, t.TempDir(), "c.yaml", `limits.json: '{"a":'`), n.revision()
	apply := func(code exit.Code, text string, flags ...string) {
		t.Helper()
		n.fails(int(code), text, append([]string{"apply", file, "/c/"}, flags...)...)
	}
	apply(exit.InvalidInput, "--allow-invalid", "-m=why", "--dry-run")
	apply(exit.InvalidInput, `1{"a":`, "--check=! cat {{.src}}/kept {{.src}}/limits.json")
	apply(exit.BadArgs, "requires --message", "--stages=1")
	apply(exit.BadArgs, "must be larger", "-m=why", "--stages=5,1")
	if after := n.revision(); after != before {
		t.Errorf("the revision has changed from %s to %s", before, after)
	}
	apply(exit.Error, "selects no machine", "-m=why", "--allow-invalid", "--stages=1")
	apply(0, "release rollback /c/ 1", "-m=why", "--allow-invalid", "--check=test -e {{.src}}/kept")
	apply(exit.Error, "no machine reports", "--wait", "50s")
}

func TestRollback_WorksAtAFullQuota(t *testing.T) {
	t.Parallel()
	_, n := startMember(t)
	n.run("put /c/a good")
	apply := []string{"apply", writeFile(t, t.TempDir(), "c.yaml", "a: bad"), "/c/", "-m=why"}
	n.fails(0, "Release 2", apply...)
	n.run("quota set /c/ --bytes 10")
	n.run("quota set " + release.Root + "/c/ --bytes 10")
	n.run("release rollback /c/")
	n.fails(1, release.Root+"/c/", apply...)
	n.fails(1, "quota set /c/", append(apply, "--stages=1")...)
	n.run("quota set " + sharedReports + " --bytes 10")
	n.want("POST folder?prefix=/c/&machine=m", "", 200, "good")
	n.fails(0, "good", "get", "/c/a")
}

func TestRollout_TrustsOnlyTheFoldersTeam(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	_, n := startMember(t)
	n.run("put /c/a good")
	n.enableUsers(map[string][]string{
		"team":  {"readwrite /c/", "readwrite " + machines.Root + "/c/", "readwrite " + release.Root + "/c/", "readwrite " + sharedReports},
		"other": {"readwrite " + sharedReports},
	})
	dir, proxy := t.TempDir(), n.startProxy()
	proxy.start("sync", "/c/", dir+"/m", "--report", "--machine=m", "--user=team:pw", "--check=! grep SECRET {{.src}}/a")
	n.as("team").awaits("GET machines", `"staged":true`)

	// The other team adds a machine that would be selected first, and drains the real one.
	n.as("other").want("PUT services/kvorum-sync/a", `ttl=600&tag=staged&meta=machine=a&meta=prefix-0="/c/"`, 200, "")
	id := machines.Report{Machine: "m", Target: dir + "/m"}.ID()
	n.run("put --user=other:pw " + sharedReports + ".drained/" + id + ` {"drained":"2026-01-01T00:00:00Z"}`)
	apply := func(value string) *program {
		return proxy.start("apply", writeFile(t, dir, "c.yaml", "a: "+value), "/c/", "-m=why", "--stages=1:1h",
			"--user=team:pw", "--command-timeout=1m", "--dial-timeout=1m")
	}
	if p := apply("SECRET"); p.exit() != 1 || !strings.Contains(p.text(), "rejected") {
		t.Fatalf("the check has not rejected the candidate: %s", p.text())
	}
	n.hides("SECRET", "other", "release show /c/ 2", "release diff /c/ 1 2", "machines", "get --prefix "+sharedReports)

	for reason, stop := range map[string]func(*program){
		"aborted by team":             func(*program) { n.fails(0, `{"aborted":`, "release", "abort", "/c/", "--user=team:pw", "-w=json") },
		"its command was interrupted": func(p *program) { p.signal(syscall.SIGINT) },
	} {
		p := apply("new")
		p.prints("observing")
		awaitFile(t, dir+"/m/a", "new")
		n.fails(0, "applied", "release", "list", "/c/", "--user=team:pw")
		n.fails(10, "--releases /c/", "release", "abort", "/c/", "--user=other:pw")
		apply("second").prints("is being rolled out")
		stop(p)
		p.prints(reason)
		awaitFile(t, dir+"/m/a", "good")
	}
}

// The machine quotes the value that it rejects, and so do the parser and the check.
func TestReleases_PrintJSONAndHideValues(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	server, n := startMember(t)
	server.AwaitFormat(t)
	dir := t.TempDir()
	apply := func(text, rest string) string {
		return "apply " + writeFile(t, t.TempDir(), "c.yaml", text) + " " + rest
	}
	n.run(apply("a: hunter2-old", "/c/ -m=first"))
	n.run(apply("a: good", "/c/ -m=second"))
	n.run(apply("x: 1", "/c/web/ -m=first"))
	n.start("sync", "/c/", dir+"/c", "--report", "--machine=m", "--check=! grep -v good {{.src}}/a")
	n.awaits("GET machines", `"current"`)
	const patient = " --command-timeout=1m --dial-timeout=1m"
	for _, c := range []struct {
		command    string
		code       exit.Code
		text, json string
	}{
		{apply("a: [hunter2", "/c/"), exit.InvalidInput, "omit --hide-values", ""},
		{apply("a: hunter2", "/c/ --check=cat<{{.src}}/a;false"), exit.InvalidInput, "Omit --hide-values", `"changes":1`},
		{apply("{a: hunter2, web: {x: 2}}", "/c/ -m=why --dry-run"), 0, "own: /c/web/", `"changes":2,"left_out":["/c/web/"]`},
		{apply("{a: good, web: {x: 2}}", "/c/ -m=why --dry-run --exit-code"), exit.Differs, "still changes 1 key there", `"changes":1`},
		{apply("a: good", "/c/ -m=why --dry-run --prune --exit-code"), 0, "No difference outside", `"changes":0`},
		{apply("{a: good, web: {x: 1}}", "/c/ -m=why --dry-run"), 0, "No difference.", `"changes":0`},
		{apply("a: hunter2", "/c/ -m=why --stages=1:1h"), exit.Error, "Recovered: m", `"outcome":"rejected"`},
		{"release diff /c/ 1 2", 0, "+++ a", `"key":"a"`},
		{"release rollback /c/ 1 --wait=1h", exit.Error, "(hidden)", `"outcome":"rejected"`},
	} {
		for flag, want := range map[string]string{"-w=simple": c.text, "-w=json": c.json} {
			p := n.start(strings.Fields(c.command + " --hide-values " + flag + patient)...)
			if code := p.exit(); code != int(c.code) || !strings.Contains(p.text(), want) || strings.Contains(p.text(), "hunter2") {
				t.Errorf("%s %s: exit code %d, want %q: %s", c.command, flag, code, want, p.text())
			}
		}
	}
	n.fails(0, `{"folder":"/c/web/","abandoned":false,"current":1`, "release", "list", "-w=json")
}

func TestMachines_ShowASharedName(t *testing.T) {
	t.Parallel()
	server, n := startMember(t)
	server.AwaitFormat(t)
	n.run("put /c/a 1")
	const poll = "POST folder?prefix=/c/&machine=m&wait=0&process="
	n.want(poll+"first", "", 200, "")
	report := func() { // before each check, because reports fall silent within seconds
		n.want(poll+"second", "", 200, "")
		n.want(poll+"first&version=2.1.0.0.0", "", 200, "")
	}
	report()
	n.fails(0, "several processes report as m", "machines")
	report()
	n.want("GET findings", "", 200, "machine-name-shared")
	report()
	n.fails(1, "several processes use its name", "apply", writeFile(t, t.TempDir(), "c.yaml", "a: 2"), "/c/", "-m=why", "--stages=1")
}
