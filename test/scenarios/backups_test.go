package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestDoctor_ReportsABackupDirectoryThatIsNotShared(t *testing.T) {
	testenv.Full(t)
	withCluster(t, []string{"--backup-to=" + t.TempDir(), "--backup-interval=1m"}, func(t *testing.T, c *cluster) {
		leader := c.leader()
		reported := func() bool { return strings.Contains(fmt.Sprint(askCluster(t, leader).Todo), "do not share") }
		for range 15 {
			time.Sleep(20 * time.Second)
			if reported() {
				t.Fatal("a shared directory is reported")
			}
		}
		other := c.others(leader)[0]
		other.flags = append(other.flags, "--backup-to="+t.TempDir())
		other.restart()
		time.Sleep(70 * time.Second)
		if !reported() {
			t.Error("a member with its own directory is not reported")
		}
	})
}
