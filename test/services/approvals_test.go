//go:build process && unix

package services

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/recipe/machines"
	"github.com/kvorum/kvorum/internal/recipe/release"
	"github.com/kvorum/kvorum/internal/testenv"
)

func TestManualStages_NeedThePermissionsOfAPublisher(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	_, n := startMember(t)
	n.run("put /c/a old")
	keys, releases := "readwrite /c/", "readwrite "+release.Root+"/c/"
	n.enableUsers(map[string][]string{
		"team": {keys, releases, "readwrite " + machines.Root + "/c/"}, "boss": {keys, releases}, "reader": {"read /c/", releases},
		"frozen":  {"read /c/", releases, "read " + machines.Root + "/c/"},
		"partial": {"read /c/", "readwrite /c/a", "readwrite /c/z", releases, "read " + machines.Root + "/c/"},
	})
	dir := t.TempDir()
	n.start("sync", "/c/", dir+"/m", "--report", "--machine=m", "--user=team:pw")
	n.as("team").awaits("GET machines", `"staged":true`)
	apply := func(flags ...string) []string {
		file := writeFile(t, dir, "c.yaml", "a: new")
		return append([]string{"apply", file, "/c/", "-m=why", "--command-timeout=1m", "--dial-timeout=1m"}, flags...)
	}
	n.fails(int(exit.BadArgs), "--tolerate must be", apply("--stages=1", "--tolerate=some")...)
	n.fails(0, "Stage 1 (1:manual) adds m.", apply("--stages=1:manual", "--dry-run", "--user=team:pw")...)
	n.fails(0, "would be rejected", apply("--stages=tag=canry", "--dry-run", "--user=team:pw")...)
	n.fails(0, "requires grants", apply("--stages=1", "--dry-run", "--user=reader:pw")...)

	p := n.start(apply("--stages=1:manual", "--tolerate=5%", "--user=team:pw")...)
	p.prints("release approve /c/ 2")
	n.fails(int(exit.Permission), "readwrite /c/ --prefix", "release", "approve", "/c/", "--user=reader:pw")
	n.fails(0, "Approved stage 1 of release 2", "release", "approve", "/c/", "--user=boss:pw")
	if p.exit() != 0 {
		t.Fatal(p.text())
	}
	n.fails(0, "approved by boss", "release", "show", "/c/", "--user=team:pw")

	const edit, body = "POST releases/edit?prefix=/c/&stages=", `{"key":"L2MvYg==","value":"eA==","message":"why"}` // /c/b = x
	n.as("team").want(edit, body, 400, "not valid")
	n.as("team").want(edit+"machine=other", body, 409, "selects no machine")
	n.as("boss").want(edit+"1:manual", body, 403, "--reports")
	n.as("frozen").want(edit+"1:manual", body, 403, "readwrite /c/ --prefix")
	n.as("team").want(edit+"1:manual", body, 200, `"status":"running"`)
	n.as("team").awaits("GET releases?prefix=/c/", `"awaits_approval":true`)
	awaitFile(t, dir+"/m/b", "x")
	n.as("reader").want("POST releases/approve?prefix=/c/", "", 403, "")
	n.as("boss").want("POST releases/approve?prefix=/c/&release=3&stage=1", "", 200, "")
	n.as("team").awaits("GET releases?prefix=/c/", `"current":3`)

	staged := func(document string) []string {
		return []string{"apply", writeFile(t, dir, "c.yaml", document), "/c/", "-m=why", "--stages=1:0s", "--user=partial:pw", "--command-timeout=1m"}
	}
	n.fails(int(exit.Permission), "readwrite /c/ --prefix", staged("{a: 1, m: 1, z: 1}")...)
	n.fails(0, "Release 4 changed 2 keys", staged("{a: 1, z: 1}")...)

	n.as("partial").want(edit+"1:manual", `{"key":"L2Mveno=","message":"why"}`, 200, `"status":"running"`) // /c/zz
	n.run("role revoke-permission partial /c/z --prefix --user=root:pw")
	n.as("team").awaits("GET releases?prefix=/c/", "its author may no longer write")
}

func TestStagedEdit_ReachesNoMachineIfTheStoreWouldRejectIt(t *testing.T) {
	t.Parallel()
	server, n := startMember(t, "--max-request-bytes=30000")
	server.AwaitFormat(t)
	n.run("quota set /c/ --bytes 10000")
	edit := func(bytes, status int, text string) {
		body := `{"key":"L2MvYg==","message":"why","value":"` + strings.Repeat("eHh4", bytes/3) + `"}`
		n.want("POST releases/edit?prefix=/c/&stages=1:manual", body, status, text)
	}
	n.want("POST folder?prefix=/c/&machine=web1", "", 200, "")
	edit(29_900, 400, "exceeds the size limit")
	edit(12_000, 400, "quota set")
	n.want("GET releases?prefix=/c/", "", 200, `"releases":[]`)
	edit(9000, 200, `"status":"running"`)
}
