package queues

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// workFor adds jobs to a queue, and runs one worker for each handler for a time. It returns the number of successes.
func workFor(t *testing.T, c *cluster.Cluster, length time.Duration, jobs int, handlers ...func(client.Job) (ok bool)) int64 {
	p := c.User().Client()
	for range jobs {
		must(t, errorOf(p.Enqueue(within(t), "mail", nil, nil)))
	}
	ctx, cancel := context.WithTimeout(t.Context(), length)
	defer cancel()
	var done atomic.Int64
	var workers sync.WaitGroup
	for _, handle := range handlers {
		workers.Go(func() {
			err := p.Work(ctx, "mail", func(_ context.Context, j client.Job) error {
				if !handle(j) {
					return errors.New("the job has failed")
				}
				done.Add(1)
				return nil
			}, nil)
			if ctx.Err() == nil {
				t.Errorf("a worker has stopped: %v", err)
			}
		})
	}
	workers.Wait()
	return done.Load()
}

func TestWorker_DoesNotPauseWhileItIsAlone(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		if workFor(t, c, 3*time.Second, 21, func(j client.Job) bool { return j.ID == 21 }) != 1 {
			t.Error("a good job waits behind 20 invalid ones")
		}
	})
}

func TestWorker_LeavesTheRetriesToAHealthyOne(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		broken := func(client.Job) bool { return false }
		healthy := func(client.Job) bool { time.Sleep(time.Second); return true }
		if done := workFor(t, c, 40*time.Second, 20, broken, healthy); done != 20 {
			t.Errorf("%d of 20 jobs are done", done)
		}
	})
}

func TestDelay_EndsAtItsOriginalTimeAfterARestart(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		p, began := c.User().Client(), time.Now()
		delays := []time.Duration{20 * time.Second, 35 * time.Second, 24 * time.Hour} // the first ends during the outage
		for _, delay := range delays {
			must(t, errorOf(p.Enqueue(within(t), "mail", nil, &client.EnqueueOptions{Delay: delay})))
		}
		time.Sleep(15 * time.Second)
		for _, m := range c.Members {
			m.Kill()
		}
		time.Sleep(6 * time.Second)
		for _, m := range c.Members {
			m.Launch()
		}
		done := workFor(t, c, 20*time.Second, 0, func(j client.Job) bool {
			if late := time.Since(began) - delays[j.ID-1]; late < 0 || late > 8*time.Second {
				t.Errorf("job %d is %v late", j.ID, late)
			}
			return true
		})
		if done != 2 {
			t.Errorf("%d jobs are done", done)
		}
	})
}

// The sample has the format of commit 46812ef5, which every later version must read.
func TestDelay_EndsAtAStoredTime(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		must(t, errorOf(c.User().Client().Enqueue(within(t), "mail", nil, &client.EnqueueOptions{Delay: time.Hour})))
		delays, err := c.Store().Get(within(t), "/kvorum/queues/mail/delays/", clientv3.WithPrefix())
		if err != nil || len(delays.Kvs) != 1 {
			t.Fatalf("the delays are %v: %v", delays, err)
		}
		must(t, errorOf(c.Store().Put(within(t), string(delays.Kvs[0].Key), "2000-01-01T00:00:01.5Z", clientv3.WithIgnoreLease())))
		leader := c.Leader() // only a new leader reads the stored times again
		leader.Kill()
		leader.Restart()
		if done := workFor(t, c, 20*time.Second, 0, func(client.Job) bool { return true }); done != 1 {
			t.Errorf("%d jobs are done", done)
		}
	})
}
