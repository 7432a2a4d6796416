package queues

import (
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestQueues_ListWaitingJobsInPages(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		u.WithInput(strings.Repeat("job\n", 250)).Run("enqueue mail --lines")
		u.Exits(0, "use --after 100.", "queues waiting mail")
		u.Exits(0, `"next":230`, "queues waiting mail --after 100 --limit 130 -w json")
		u.Start("queues waiting mail --after 248").Ends(0, `^JOB.*\n249 .*\n250 .*\n$`)
		u.Exits(128, "positive", "queues waiting mail --limit 0")
		u.Exits(128, "one job", "queues cancel mail all")
	})
}

// A round trip takes 0.4 s, so each command needs several times its timeout.
func TestQueues_ApplyTheTimeoutToEachPage(t *testing.T) {
	const pages, timeout = 8, " --command-timeout 2s"
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		u, m := c.User(), c.Members[0]
		for _, name := range []string{"retried", "discarded", "interrupted"} {
			keys := queueplan.Keys(queue.PrefixOf(name))
			for page := range int64(pages) {
				var puts []clientv3.Op
				for i := range int64(queue.PageMax) {
					puts = append(puts, clientv3.OpPut(keys.Of(queueplan.Dead, page*queue.PageMax+i+1), "{}"))
				}
				must(t, errorOf(c.Store().Txn(within(t)).Then(puts...).Commit()))
			}
		}
		m.Host.SetDistance(200 * time.Millisecond)

		u.Exits(0, "interrupted", "queues"+timeout)
		if lines := strings.Count(u.Run("queues dead retried"+timeout), "\n"); lines != 1+pages*queue.PageMax {
			t.Errorf("the list has %d lines", lines)
		}
		u.Exits(0, fmt.Sprint("Retrying ", pages*queue.PageMax, " jobs"), "queues retry retried"+timeout)
		u.Exits(0, fmt.Sprint("Discarded ", pages*queue.PageMax, " jobs"), "queues discard discarded all"+timeout)

		frozen := make(chan func(), 1)
		time.AfterFunc(4*time.Second, func() { frozen <- m.Freeze() })
		u.Exits(1, "00 jobs. Run it again for the rest.", "queues retry interrupted"+timeout)
		(<-frozen)()
	})
}
