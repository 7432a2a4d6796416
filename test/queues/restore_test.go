//go:build process && unix

package queues

import (
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestRestorePrefix_LeavesNothingOfLaterJobs(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	u, snapshot := c.User(), filepath.Join(c.TempDir(), "state.db")
	u.RunAll("enqueue q saved", "enqueue q tomorrow --delay 24h", "snapshot save "+snapshot)
	sources := []string{"--at " + u.Revision(), "--backup " + snapshot}
	u.Start("work q --drain -- cat").Ends(0, "^saved$")

	for _, source := range sources {
		u.RunAll("enqueue q delayed --delay 1h", "enqueue q claimed --id order-7")
		u.Want("POST queues/q/take?ttl=3600", "", 200, "claimed")
		u.Run("restore-prefix /kvorum/queues/q/ " + source)
		u.Want("GET queues/q", "", 200, `"waiting":1,"claimed":0,"delayed":1,`)

		u.Run("enqueue q again --id order-7")
		u.Start("work q --drain -- cat").Ends(0, "^savedagain$")
		u.Run("del /kvorum/queues/q/ids/order-7")
	}
}
