package members

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestDoctor_ReportsABackupDirectoryThatIsNotShared(t *testing.T) {
	testenv.Full(t)
	cluster.Virtual(t, cluster.Options{Members: 3, Flags: []string{"--backup-to=" + t.TempDir(), "--backup-interval=1m"}}, func(t *testing.T, c *cluster.Cluster) {
		leader := c.Leader()
		reported := func() bool { return strings.Contains(fmt.Sprint(askCluster(t, leader).Todo), "do not share") }
		for range 15 {
			time.Sleep(20 * time.Second)
			if reported() {
				t.Fatal("a shared directory is reported")
			}
		}
		other := c.Others(leader)[0]
		other.Flags = append(other.Flags, "--backup-to="+t.TempDir())
		other.Restart()
		time.Sleep(70 * time.Second)
		if !reported() {
			t.Error("a member with its own directory is not reported")
		}
	})
}
