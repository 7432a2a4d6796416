package keys

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// oldAge is a little more than the history that always stays.
const oldAge = 5*time.Minute + 10*time.Second

// withQuota returns the options of a member that has no other setting. Fewer ticks make a simulated hour cheaper.
func withQuota(bytes int, flags ...string) cluster.Options {
	return cluster.Options{Flags: append(flags, fmt.Sprint("--quota-backend-bytes=", bytes), "--heartbeat-interval=1s", "--election-timeout=10s")}
}

// overwrite writes one key a number of times, with values of 100 kB, and returns the first error.
func overwrite(t *testing.T, etcd *clientv3.Client, key string, times int) error {
	for range times {
		if _, err := etcd.Put(t.Context(), key, strings.Repeat("v", 100_000)); err != nil {
			return err
		}
	}
	return nil
}

// Overwrites and jobs, some of them under quotas, amount to ten times the storage quota.
func TestOldHistory_NeverFillsTheStore(t *testing.T) {
	testenv.Full(t)
	const step = time.Minute
	quota := testenv.ByTier(8<<20, 8<<20, testenv.CampaignSize(64<<20, 2<<30))
	steps := int(testenv.ByTier(3*time.Hour, 3*time.Hour, 24*time.Hour) / step)
	const writes = 8 // in each step, to each of the three targets
	value := strings.Repeat("v", 10*quota/steps/3/writes)
	cluster.Virtual(t, withQuota(quota), func(t *testing.T, c *cluster.Cluster) {
		u, ctx := c.User(), t.Context()
		limit := fmt.Sprint(" --bytes ", 8*writes*len(value))
		u.RunAll("quota set /team/"+limit, "quota set --queue mail"+limit)
		k, etcd := u.Client(), u.Etcd()
		var done atomic.Int64
		defer cluster.KeepRunning(t, "the worker", func(ctx context.Context) error {
			return k.Work(ctx, "mail", func(context.Context, client.Job) error { done.Add(1); return nil }, nil)
		})()

		var revisions []int64 // at the end of each step
		for i := range steps {
			for range writes {
				cluster.Must(t, errorOf(k.Enqueue(ctx, "mail", []byte(value), nil)))
				cluster.Must(t, errorOf(etcd.Put(ctx, "/team/status", value)))
				cluster.Must(t, errorOf(etcd.Put(ctx, "/status", value)))
			}
			time.Sleep(step)
			revisions = append(revisions, c.Members[0].Status().Header.Revision)
			if i >= 4 {
				cluster.Must(t, errorOf(etcd.Get(ctx, "/status", clientv3.WithRev(revisions[i-4]))))
			}
		}
		if got := done.Load(); got != int64(steps*writes) {
			t.Errorf("%d jobs are done, want %d", got, steps*writes)
		}
		if code, out, _ := u.Try("doctor"); strings.Contains(out, "quota") {
			t.Errorf("doctor exits with %d:\n%s", code, out)
		}
	})
}

func TestOldHistory_MakesWayForABurst(t *testing.T) {
	for name, burst := range map[string]func(*testing.T, cluster.User) error{
		"puts": func(t *testing.T, u cluster.User) error { return overwrite(t, u.Etcd(), "b", 120) },
		"a job": func(t *testing.T, u cluster.User) error {
			cluster.Must(t, overwrite(t, u.Etcd(), "b", 50))
			return errorOf(u.Client().Enqueue(t.Context(), "mail", nil, nil))
		},
	} {
		t.Run(name, func(t *testing.T) {
			cluster.Virtual(t, withQuota(16<<20), func(t *testing.T, c *cluster.Cluster) {
				cluster.Must(t, overwrite(t, c.User().Etcd(), "a", 100))
				time.Sleep(oldAge)
				cluster.Must(t, burst(t, c.User()))
			})
		})
	}
}

func TestOldHistory_DoesNotCountTowardsAPrefix(t *testing.T) {
	cluster.Virtual(t, withQuota(1<<30), func(t *testing.T, c *cluster.Cluster) {
		u := c.User()
		u.Run("quota set /team/ --bytes 1100kB")
		etcd := u.Etcd()
		for range 3 {
			cluster.Must(t, overwrite(t, etcd, "/team/a", 9))
			requireError(t, "recent history", overwrite(t, etcd, "/team/a", 2), noSpace)
			time.Sleep(oldAge)
			c.Members[0].Kill()
			c.Members[0].Restart()
			time.Sleep(2 * time.Second)
		}
		cluster.Must(t, errorOf(etcd.Get(t.Context(), "/team/a", clientv3.WithRev(2)))) // no compaction was needed
	})
}

func TestOldHistory_StaysOnRequest(t *testing.T) {
	cluster.Virtual(t, withQuota(8<<20, "--auto-compaction-when-full=false"), func(t *testing.T, c *cluster.Cluster) {
		etcd, m := c.User().Etcd(), c.Members[0]
		cluster.Must(t, overwrite(t, etcd, "a", 70))
		time.Sleep(oldAge)
		requireError(t, "all history is kept", overwrite(t, etcd, "a", 20), noSpace)

		// With the default, as after an upgrade, the full store recovers.
		m.Kill()
		m.Flags = m.Flags[1:]
		m.Restart()
		wait.For(t, "a write", func() bool { return overwrite(t, etcd, "a", 1) == nil })
	})
}
