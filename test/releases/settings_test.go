//go:build process && unix

package releases

import (
	"fmt"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestReleases_WorkInEachSetting(t *testing.T) {
	grants := []string{"readwrite --prefix /app/", "readwrite --releases /app/", "readwrite --reports /app/"}
	cluster.InEachSetting(t, grants, func(t *testing.T, c *cluster.Cluster) {
		u, dir := c.User(), filepath.Join(c.TempDir(), "files")
		apply := func(pool, flags string) *cluster.Command {
			return u.WithInput("pool: " + pool).Start("apply - /app/ --format yaml --message test " + flags)
		}
		apply("1", "").Ends(0, "")
		defer u.Start("sync /app/ --report --machine agent", dir).Stop()
		folder, err := client.Follow(within(t), u.Client(), "/app/", &client.FollowOptions[struct{ Pool int }]{Machine: "program"})
		must(t, err)
		bothHave := func(pool int) {
			t.Helper()
			awaitFile(t, filepath.Join(dir, "pool"), strconv.Itoa(pool))
			wait.For(t, fmt.Sprint("the program to have ", pool), func() bool { return folder.Get().Pool == pool })
			u.AwaitMatch("GET machines?prefix=/app/", `("status":"current".*){2}`)
			u.Want("GET folder?prefix=/app/", "", 200, fmt.Sprintf(`{"pool":"%d"}`, pool))
		}
		bothHave(1)
		apply("2", "--stages machine=agent,100% --observe 0s --wait").Ends(0, "")
		bothHave(2)

		// The machines outlast the restart of the leader. The program cannot decode the next candidate.
		c.RestartLeader()
		bothHave(2)
		apply("many", "--stages machine=program:1h,100%").Ends(1, "rolled back in stage 1")
		bothHave(2)
		u.Run("release rollback /app/ 1 --yes --wait")
		bothHave(1)
	})
}
