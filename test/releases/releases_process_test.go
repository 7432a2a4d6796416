//go:build process && unix

package releases

import (
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestApply_ValidatesBeforeWriting(t *testing.T) {
	t.Parallel()
	n := cluster.Start(t, cluster.Options{}).User()
	n.Run("put /c/kept 1")
	file, before := writeFile(t, t.TempDir(), "c.yaml", `limits.json: '{"a":'`), n.Revision()
	apply := func(code exit.Code, text string, flags ...string) {
		t.Helper()
		n.Exits(int(code), text, "", append([]string{"apply", file, "/c/"}, flags...)...)
	}
	apply(exit.InvalidInput, "--allow-invalid", "-m=why", "--dry-run")
	apply(exit.InvalidInput, "--allow-invalid")
	apply(exit.InvalidInput, `1{"a":`, "--allow-invalid", "--show-values", "--check=! cat {{.src}}/kept {{.src}}/limits.json")
	apply(exit.BadArgs, "requires --message", "--stages=1")
	apply(exit.BadArgs, "must be larger", "-m=why", "--stages=5,1")
	if after := n.Revision(); after != before {
		t.Errorf("the revision has changed from %s to %s", before, after)
	}
	apply(exit.Error, "selects no machine", "-m=why", "--allow-invalid", "--stages=1")
	apply(0, "release rollback /c/ 1", "-m=why", "--allow-invalid", "--check=test -e {{.src}}/kept")
	apply(exit.Error, "no machine reports", "--wait", "50s")
}

func TestRollout_TrustsOnlyTheFoldersTeam(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	n := c.User()
	n.Run("put /c/a good")
	c.EnableUsers(map[string][]string{
		"team":  {"readwrite --prefix /c/", "readwrite --prefix " + machines.Root + "/c/", "readwrite --prefix " + release.Root + "/c/", "readwrite --prefix " + sharedReports},
		"other": {"readwrite --prefix " + sharedReports},
	})
	dir, proxy := t.TempDir(), n.ViaProxy("")
	proxy.Start("sync", "/c/", dir+"/m", "--report", "--machine=m", "--user=team:pw", "--check=! grep SECRET {{.src}}/a")
	n.As("team").Await("GET machines", `"staged":true`)

	// The other team adds a machine that would be selected first, and drains the real one.
	n.As("other").Want("PUT services/kvorum-sync/a", `ttl=600&tag=staged&meta=machine=a&meta=prefix-0="/c/"`, 200, "")
	id := machines.Report{Machine: "m", Target: dir + "/m"}.ID()
	n.Run("put --user=other:pw " + sharedReports + ".drained/" + id + ` {"drained":"2026-01-01T00:00:00Z"}`)
	apply := func(value string) *cluster.Command {
		return proxy.Start("apply", writeFile(t, dir, "c.yaml", "a: "+value), "/c/", "-m=why", "--stages=1:1h",
			"--user=team:pw")
	}
	if p := apply("SECRET"); p.ExitCode() != 1 || !strings.Contains(p.Output(), "rejected") {
		t.Fatalf("the check has not rejected the candidate: %s", p.Output())
	}
	hides(n, "SECRET", "other", "release show /c/ 2", "release diff /c/ 1 2", "machines", "get --prefix "+sharedReports)

	for reason, stop := range map[string]func(*cluster.Command){
		"aborted by team": func(*cluster.Command) {
			n.Exits(0, `{"aborted":`, "release", "abort", "/c/", "--user=team:pw", "-w=json")
		},
		"its command was interrupted": func(p *cluster.Command) { p.Signal(syscall.SIGINT) },
	} {
		p := apply("new")
		p.Prints("observing")
		awaitFile(t, dir+"/m/a", "new")
		n.Exits(0, "applied", "release", "list", "/c/", "--user=team:pw")
		n.Exits(10, "--releases /c/", "release", "abort", "/c/", "--user=other:pw")
		apply("second").Prints("is being rolled out")
		stop(p)
		p.Prints(reason)
		awaitFile(t, dir+"/m/a", "good")
	}
}

// The machine quotes the value that it rejects, and so do the parser and the check.
func TestReleases_PrintJSONAndHideValues(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	n := cluster.Start(t, cluster.Options{}).User()
	dir := t.TempDir()
	apply := func(text, rest string) string {
		return "apply " + writeFile(t, t.TempDir(), "c.yaml", text) + " " + rest
	}
	n.Run(apply("a: hunter2-old", "/c/ -m=first"))
	n.Run(apply("a: good", "/c/ -m=second"))
	n.Run(apply("x: 1", "/c/web/ -m=first"))
	n.Start("sync", "/c/", dir+"/c", "--report", "--machine=m", "--check=! grep -v good {{.src}}/a")
	n.Await("GET machines", `"current"`)
	for _, c := range []struct {
		command    string
		code       exit.Code
		text, json string
	}{
		{apply("a: *hunter2", "/c/"), exit.InvalidInput, "--show-values", ""},
		{apply("a: hunter2", "/c/ --check=cat<{{.src}}/a;false"), exit.InvalidInput, "--show-values", `"changes":1`},
		{apply("{a: hunter2, web: {x: 2}}", "/c/ -m=why --dry-run"), 0, "own: /c/web/", `"changes":2,"left_out":["/c/web/"]`},
		{apply("{a: good, web: {x: 2}}", "/c/ -m=why --dry-run --exit-code"), exit.Differs, "still changes 1 key there", `"changes":1`},
		{apply("a: good", "/c/ -m=why --dry-run --prune --exit-code"), 0, "No difference outside", `"changes":0`},
		{apply("{a: good, web: {x: 1}}", "/c/ -m=why --dry-run"), 0, "No difference.", `"changes":0`},
		{apply("a: hunter2", "/c/ -m=why --stages=1:1h"), exit.Error, "Recovered: m", `"outcome":"rejected"`},
		{"release diff /c/ 1 2", 0, "+++ a", `"key":"a"`},
		{"release rollback /c/ 1 --wait=1h", exit.Error, "(hidden)", `"outcome":"rejected"`},
	} {
		for flag, want := range map[string]string{"-w=simple": c.text, "-w=json": c.json} {
			if strings.Contains(c.command, "--dry-run") || strings.Contains(c.command, "diff") {
				flag += " --hide-values"
			}
			p := n.Start(c.command + " " + flag)
			if code := p.ExitCode(); code != int(c.code) || !strings.Contains(p.Output(), want) || strings.Contains(p.Output(), "hunter2") {
				t.Errorf("%s %s: exit code %d, want %q: %s", c.command, flag, code, want, p.Output())
			}
		}
	}
	n.Exits(0, `{"folder":"/c/web/","abandoned":false,"current":1`, "release", "list", "-w=json")
}
