//go:build process

package crash

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	clusterclient "github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// useQueueAndLock gives each member a producer, a worker and a contender for one lock, so that requests pass between all
// versions. They continue until finish is called, which checks that each job was added once and done, and that no two holders
// have overlapped.
func (c *cluster) useQueueAndLock() (finish func()) {
	t := c.t
	producing, stopProducing := context.WithCancel(t.Context())
	working, stopWorking := context.WithCancel(t.Context())
	var (
		producers, workers sync.WaitGroup
		added, done        sync.Map // the bodies of jobs
		jobs, turns        atomic.Int64
	)
	t.Cleanup(func() {
		producers.Wait()
		workers.Wait()
	})
	fail := func(ctx context.Context, err error) {
		if err != nil && ctx.Err() == nil {
			t.Error(err)
		}
	}
	for _, m := range c.members {
		p, err := clusterclient.New(clusterclient.Config{Endpoints: []string{m.addr}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { p.Close() })
		producers.Go(func() {
			for pause.For(producing, 100*time.Millisecond) {
				body := fmt.Sprint("job", jobs.Add(1))
				_, err := p.Enqueue(working, "mail", []byte(body), &clusterclient.EnqueueOptions{Attempts: 100, IdempotencyKey: body})
				fail(working, err)
				added.Store(body, true)
			}
		})
		producers.Go(func() {
			for pause.For(producing, 100*time.Millisecond) {
				fail(producing, takeTurn(producing, p, &turns))
			}
		})
		workers.Go(func() {
			fail(working, p.Work(working, "mail", func(_ context.Context, j clusterclient.Job) error {
				done.Store(string(j.Body), true)
				return nil
			}, &clusterclient.WorkOptions{TTL: 5 * time.Second}))
		})
	}
	return func() {
		t.Helper()
		before := turns.Load()
		c.await("the lock to change hands", func() bool { return turns.Load() > before+3 })
		stopProducing()
		producers.Wait()
		c.await("the queue to be empty", func() bool {
			r, err := c.c.Get(working, "/kvorum/queues/mail/jobs/", clientv3.WithPrefix(), clientv3.WithCountOnly())
			return err == nil && r.Count == 0
		})
		stopWorking()
		workers.Wait()
		for body := range added.Range {
			if _, ok := done.Load(body); !ok {
				t.Errorf("%s has reached no worker", body)
			}
		}
		c.wantNextJobID(jobs.Load() + 1)
	}
}

// takeTurn holds the lock once. While it has not lost the lock, no later holder may have begun.
func takeTurn(ctx context.Context, p *clusterclient.Client, turns *atomic.Int64) error {
	held, err := p.Lock(ctx, "report", nil)
	if err != nil {
		return err
	}
	defer held.Unlock() // if that fails, the lock expires
	if held.Context().Err() != nil {
		return nil
	}
	turn := turns.Add(1)
	time.Sleep(20 * time.Millisecond)
	if last := turns.Load(); last != turn && held.Context().Err() == nil {
		return fmt.Errorf("turn %d of the lock has begun during turn %d", last, turn)
	}
	return nil
}

// wantNextJobID shows that no repeated request has added a job twice.
func (c *cluster) wantNextJobID(want int64) {
	c.t.Helper()
	p, err := clusterclient.New(clusterclient.Config{Endpoints: c.c.Endpoints()})
	if err != nil {
		c.t.Fatal(err)
	}
	defer p.Close()
	if id, err := p.Enqueue(c.t.Context(), "mail", nil, nil); err != nil || id != want {
		c.t.Errorf("the next job has the ID %d, want %d: %v", id, want, err)
	}
}
