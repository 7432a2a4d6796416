package releases

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestManualStages_NeedThePermissionsOfAPublisher(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		n.Run("put /c/a old")
		keys, releases := "readwrite --prefix /c/", "readwrite --prefix "+release.Root+"/c/"
		c.EnableUsers(map[string][]string{
			"team": {keys, releases, "readwrite --prefix " + machines.Root + "/c/"}, "boss": {keys, releases}, "reader": {"read --prefix /c/", releases},
			"frozen":  {"read --prefix /c/", releases, "read --prefix " + machines.Root + "/c/"},
			"partial": {"read --prefix /c/", "readwrite --prefix /c/a", "readwrite --prefix /c/z", releases, "read --prefix " + machines.Root + "/c/"},
		})
		dir := t.TempDir()
		n.Start("sync", "/c/", dir+"/m", "--report", "--machine=m", "--user=team:pw")
		n.As("team").Await("GET machines", `"staged":true`)
		apply := func(flags ...string) []string {
			file := writeFile(t, dir, "c.yaml", "a: new")
			return append([]string{"apply", file, "/c/", "-m=why"}, flags...)
		}
		n.Exits(int(exit.BadArgs), "--tolerate must be", "", apply("--stages=1", "--tolerate=some")...)
		n.Exits(0, "Stage 1 (1:manual) adds m.", "", apply("--stages=1:manual", "--dry-run", "--user=team:pw")...)
		n.Exits(0, "would be rejected", "", apply("--stages=tag=canry", "--dry-run", "--user=team:pw")...)
		n.Exits(0, "requires grants", "", apply("--stages=1", "--dry-run", "--user=reader:pw")...)

		p := n.Start("", apply("--stages=1:manual", "--tolerate=5%", "--user=team:pw")...)
		p.Prints("release approve /c/ 2")
		n.Exits(int(exit.Permission), "readwrite /c/ --prefix", "release", "approve", "/c/", "--user=reader:pw")
		n.Exits(0, "Approved stage 1 of release 2", "release", "approve", "/c/", "--user=boss:pw")
		if p.ExitCode() != 0 {
			t.Fatal(p.Output())
		}
		n.Exits(0, "approved by boss", "release", "show", "/c/", "--user=team:pw")

		const edit, body = "POST releases/edit?prefix=/c/&stages=", `{"key":"L2MvYg==","value":"eA==","message":"why"}` // /c/b = x
		n.As("team").Want(edit, body, 400, "not valid")
		n.As("team").Want(edit+"machine=other", body, 409, "selects no machine")
		n.As("boss").Want(edit+"1:manual", body, 403, "--reports")
		n.As("frozen").Want(edit+"1:manual", body, 403, "readwrite /c/ --prefix")
		n.As("team").Want(edit+"1:manual", body, 200, `"status":"running"`)
		n.As("team").Await("GET releases?prefix=/c/", `"awaits_approval":true`)
		awaitFile(t, dir+"/m/b", "x")
		n.As("reader").Want("POST releases/approve?prefix=/c/", "", 403, "")
		n.As("boss").Want("POST releases/approve?prefix=/c/&release=3&stage=1", "", 200, "")
		n.As("team").Await("GET releases?prefix=/c/", `"current":3`)

		staged := func(document string) []string {
			return []string{"apply", writeFile(t, dir, "c.yaml", document), "/c/", "-m=why", "--stages=1:0s", "--user=partial:pw"}
		}
		n.Exits(int(exit.Permission), "readwrite /c/ --prefix", "", staged("{a: 1, m: 1, z: 1}")...)
		n.Exits(0, "Release 4 changed 2 keys", "", staged("{a: 1, z: 1}")...)

		n.As("partial").Want(edit+"1:manual", `{"key":"L2Mveno=","message":"why"}`, 200, `"status":"running"`) // /c/zz
		n.Run("role revoke-permission partial /c/z --prefix --user=root:pw")
		n.As("team").Await("GET releases?prefix=/c/", "its author may no longer write")
	})
}

func TestStagedEdit_ReachesNoMachineIfTheStoreWouldRejectIt(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Flags: []string{"--max-request-bytes=30000"}}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		n.Run("quota set /c/ --bytes 10000")
		edit := func(bytes, status int, text string) {
			body := `{"key":"L2MvYg==","message":"why","value":"` + strings.Repeat("eHh4", bytes/3) + `"}`
			n.Want("POST releases/edit?prefix=/c/&stages=1:manual", body, status, text)
		}
		n.Want("POST folder?prefix=/c/&machine=web1", "", 200, "")
		edit(29_900, 400, "exceeds the size limit")
		edit(12_000, 400, "quota set")
		n.Want("GET releases?prefix=/c/", "", 200, `"releases":[]`)
		edit(9000, 200, `"status":"running"`)
	})
}

const sharedReports = "/kvorum/services/kvorum-sync"
