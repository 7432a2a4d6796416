//go:build process && unix

package queues

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// host runs the logic of queues in the test, as a proxy does.
func host(t testing.TB) *queue.Module {
	m := queue.NewModule(route.Host{Metrics: new(metric.Registry)})
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	running.Go(func() { m.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return m
}

// parallel calls do with each number below n, from a number of goroutines.
func parallel(t testing.TB, goroutines, n int, do func(int) error) {
	var calls sync.WaitGroup
	for g := range goroutines {
		calls.Go(func() {
			for i := g; i < n && !t.Failed(); i += goroutines {
				if err := do(i); err != nil {
					t.Error(err)
				}
			}
		})
	}
	calls.Wait()
	if t.Failed() {
		t.FailNow()
	}
}

// Whatever is claimed, a take returns the oldest free job. At kvorum, the state machine searches for it. At etcd, each host searches
// from a cursor of its own, which the other host's takes and releases make stale.
func TestQueue_TakesOldestFreeJob(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	for name, o := range map[string]cluster.Options{"kvorum": {}, "etcd": {Etcd: true}} {
		t.Run(name, func(t *testing.T) { testOrderOfTakes(t, cluster.Start(t, o).User()) })
	}
}

func testOrderOfTakes(t *testing.T, u cluster.User) {
	ctx, c := t.Context(), queue.Caller{Store: kvstore.NewStore(u.Conn())}
	hosts := []*queue.Module{host(t), host(t)}
	const jobs, claimed = 1500, 1200
	job := &queuepb.Job{Attempts: queue.AttemptsMax, LengthMax: queue.LengthMax, KeyTtl: int64(queue.KeyTTLDefault)}
	parallel(t, 100, jobs, func(i int) error {
		_, _, err := hosts[i%2].Put(ctx, c, "q", job, queue.RequestID{})
		return err
	})
	var claims [jobs + 1]*queue.Claim // by ID; nil if the job is free
	parallel(t, 100, claimed, func(i int) error {
		claim, err := hosts[i%2].Take(ctx, c, "q", queue.Take{TTL: time.Hour, Wait: 2 * time.Minute})
		if claim == nil || claims[claim.ID] != nil {
			return fmt.Errorf("took %v: %v", claim, err)
		}
		claims[claim.ID] = claim
		return nil
	})

	random := rand.New(rand.NewPCG(1, 2))
	for range 150 {
		m, id := hosts[random.IntN(2)], 1+random.IntN(claimed)
		if random.IntN(5) < 2 && claims[id] != nil {
			if _, err := m.Release(ctx, c, "q", claims[id].Receipt, queue.Release{}); err != nil {
				t.Fatal(err)
			}
			claims[id] = nil
			continue
		}
		for id = 1; claims[id] != nil; id++ {
		}
		claim, err := m.Take(ctx, c, "q", queue.Take{TTL: time.Hour})
		if err != nil || claim == nil || claim.ID != int64(id) {
			t.Fatalf("took %+v (%v), want job %d", claim, err, id)
		}
		claims[id] = claim
	}
}
