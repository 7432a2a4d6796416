package locks

import (
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestLock_WaiterLogsEachCauseOnceWithItsRemedy(t *testing.T) {
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		source, standby := c.Members[0], c.StartStandby()
		source.User().Run("put l/holder 1")
		waiter := source.User().Start("lock l --ttl=60")
		time.Sleep(2 * time.Second)

		source.Kill()
		waiter.Prints("Start the server")
		source.RedirectTo(standby)
		waiter.Prints("kvorum follow promote")
		time.Sleep(time.Minute)
		if text := waiter.Output(); strings.Count(text, "kvorum follow promote") > 2 { // in the cause and in the remedy
			t.Errorf("a cause is repeated:\n%s", text)
		}
		waiter.Stop()
	})
}
