package releases

import (
	"testing"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestRollback_WorksAtAFullQuota(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		n.Run("put /c/a good")
		apply := []string{"apply", writeFile(t, t.TempDir(), "c.yaml", "a: bad"), "/c/", "-m=why"}
		n.Exits(0, "Release 2", "", apply...)
		n.Run("quota set /c/ --bytes 10")
		n.Run("quota set " + release.Root + "/c/ --bytes 10")
		n.Run("release rollback /c/")
		n.Exits(1, release.Root+"/c/", "", apply...)
		n.Exits(1, "quota set /c/", "", append(apply, "--stages=1")...)
		n.Run("quota set " + sharedReports + " --bytes 10")
		n.Want("POST folder?prefix=/c/&machine=m", "", 200, "good")
		n.Exits(0, "good", "get", "/c/a")
	})
}

func TestMachines_ShowASharedName(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		n.Run("put /c/a 1")
		const poll = "POST folder?prefix=/c/&machine=m&wait=0&process="
		n.Want(poll+"first", "", 200, "")
		report := func() { // before each check, because reports fall silent within seconds
			n.Want(poll+"second", "", 200, "")
			n.Want(poll+"first&version=2.1.0.0.0", "", 200, "")
		}
		report()
		n.Exits(0, "several processes report as m", "machines")
		report()
		n.Want("GET findings", "", 200, "machine-name-shared")
		report()
		n.Exits(1, "several processes use its name", "apply", writeFile(t, t.TempDir(), "c.yaml", "a: 2"), "/c/", "-m=why", "--stages=1")
	})
}
