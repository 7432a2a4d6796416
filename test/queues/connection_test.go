package queues

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// These tests concern the gRPC connection that the queues of a client share with its other calls.

func TestWorker_IdleLoopsLeaveStreamsForOtherCalls(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Flags: []string{"--max-concurrent-streams=100", "--console=off"}}, func(t *testing.T, c *cluster.Cluster) {
		if took := timeToOccupy(t, c.User().Client(), 200, func() { time.Sleep(time.Second) }); took > 400*time.Millisecond {
			t.Errorf("the jobs have taken %v to start", took)
		}
	})
}

// timeToOccupy lets the loops of a worker wait, and returns how long the same client then needs to give each a job.
func timeToOccupy(t *testing.T, p *client.Client, concurrency int, awaitIdle func()) time.Duration {
	var running sync.WaitGroup
	running.Add(concurrency)
	defer cluster.KeepRunning(t, "the worker", func(ctx context.Context) error {
		return p.Work(ctx, "mail", func(ctx context.Context, _ client.Job) error {
			running.Done()
			<-ctx.Done()
			return nil
		}, &client.WorkOptions{Concurrency: concurrency})
	})()
	awaitIdle()

	began := time.Now()
	for range concurrency {
		cluster.Must(t, cluster.ErrorOf(p.Enqueue(cluster.Within(t), "mail", nil, nil)))
	}
	running.Wait()
	return time.Since(began)
}

// smallMemory is a cluster whose writes take long enough for a burst to use up the memory of a connection.
var smallMemory = cluster.Options{Members: 3, Distant: true, Flags: []string{"--max-client-memory=1MiB"}}

// burst starts concurrent writes, which together exceed that memory.
func burst(write func(value string)) (wait func()) {
	var writers sync.WaitGroup
	for range 80 {
		writers.Go(func() { write(strings.Repeat("x", 8<<10)) })
	}
	return writers.Wait
}

func TestEnqueue_WaitsForTheMemoryOfItsConnection(t *testing.T) {
	cluster.Virtual(t, smallMemory, func(t *testing.T, c *cluster.Cluster) {
		p := c.Leader().User().Client()
		burst(func(value string) {
			if _, err := p.Enqueue(cluster.Within(t), "mail", []byte(value), nil); err != nil {
				t.Error(err)
			}
		})()
	})
}

func TestWorker_IsNotDisplacedByTheWritesOfItsProgram(t *testing.T) {
	cluster.Virtual(t, smallMemory, func(t *testing.T, c *cluster.Cluster) {
		u := c.Leader().User()
		p, observer := u.Client(), u.Etcd()
		u.Run("enqueue mail job")
		done := make(chan func(), 1)
		defer cluster.KeepRunning(t, "the worker", func(ctx context.Context) error {
			return p.Work(ctx, "mail", func(context.Context, client.Job) error {
				wait := burst(func(value string) { _, _ = p.Put(ctx, "result", value) }) // some are rejected
				time.Sleep(10 * time.Millisecond)
				done <- wait
				return nil
			}, nil)
		})()
		wait := <-done
		defer wait()

		time.Sleep(90 * time.Millisecond) // one round trip between the members, but not two
		jobs, err := observer.Get(cluster.Within(t), "/kvorum/queues/mail/jobs/", clientv3.WithPrefix(), clientv3.WithSerializable())
		cluster.Must(t, err)
		if jobs.Count > 0 {
			t.Error("the acknowledgment has waited for the other writes")
		}
	})
}
