//go:build process

package crash

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

// The only member stays leader while it is suspended, so no election restarts the timers.
func TestLease_SurvivesASuspendedServer(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 1, []string{"--logger=zap"})
	const ttl = 5
	lease, err := c.c.Grant(t.Context(), ttl)
	if err == nil {
		_, err = c.c.KeepAliveOnce(t.Context(), lease.ID)
	}
	if err != nil {
		t.Fatal(err)
	}
	resume := paused(c.members[0])
	time.Sleep((ttl + 1) * time.Second)
	resumed := time.Now()
	resume()
	c.await("the end of the abandoned lease", func() bool {
		left, err := c.c.TimeToLive(t.Context(), lease.ID)
		return err == nil && left.TTL < 0
	})
	if lived := time.Since(resumed); lived < ttl*time.Second {
		t.Errorf("the lease expired %v after the server resumed, before its client could renew it", lived)
	}
}
