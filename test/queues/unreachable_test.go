package queues

import (
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestQueues_NameTheCauseOfAnUnreachableEndpoint(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User().WithInput("job\n")
		withTLS := u.At("https://" + u.Addr())
		for line, limit := range map[string]time.Duration{
			"enqueue mail job": 6 * time.Second, "enqueue mail --lines": 6 * time.Second, "work mail --drain true": time.Second,
		} {
			began := time.Now()
			code, _, stderr := withTLS.Try(line)
			if took := time.Since(began); code != 2 || took > limit || !strings.Contains(stderr, "does not use TLS") || strings.Contains(stderr, "added") {
				t.Errorf("%s exits with %d after %v: %s", line, code, took, stderr)
			}
		}

		// Like other commands, these wait for a server that may be starting.
		c.Members[0].Stop()
		u.Exits(2, "Is the server running there?", "enqueue mail job")
		u.Exits(2, "Is the server running there?", "work mail --drain true")

		began := time.Now()
		worker := u.Start("work mail true")
		worker.Line("retrying.*Is the server running there?")
		if took := time.Since(began); took > time.Second {
			t.Errorf("the worker has logged the cause after %v", took)
		}
		worker.Stop()
	})
}
