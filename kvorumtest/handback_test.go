package kvorumtest_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/proxytest"
	"github.com/kvorum/kvorum/kvorumtest"
)

// failedPuts sends 100 puts a second for 12 s, each with a deadline of 5 s, and returns how many fail. It calls
// disturb after 2 s.
func failedPuts(t *testing.T, client *clientv3.Client, disturb func()) int64 {
	var failed atomic.Int64
	var puts sync.WaitGroup
	due := make(chan struct{})
	puts.Go(func() {
		began := time.Now()
		for i := range 1200 {
			time.Sleep(time.Until(began.Add(time.Duration(i) * 10 * time.Millisecond)))
			if i == 200 {
				close(due)
			}
			puts.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				if _, err := client.Put(ctx, fmt.Sprint(i), ""); err != nil {
					failed.Add(1)
				}
			})
		}
	})
	<-due
	disturb()
	puts.Wait()
	t.Logf("%d of 1200 puts failed", failed.Load())
	return failed.Load()
}

// throughProxy returns a client of a proxy for the cluster.
func throughProxy(t *testing.T, c *kvorumtest.Cluster) *clientv3.Client {
	t.Helper()
	return clientOf(t, proxytest.Start(t, proxy.Options{Endpoints: c.Endpoints()}))
}

func clientOf(t *testing.T, endpoints ...string) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// TestOneBadMember measures the figures in docs/guides/reliability.md. It needs an idle machine.
func TestOneBadMember(t *testing.T) {
	testenv.Campaign(t)
	for name, connect := range map[string]func(*testing.T, *kvorumtest.Cluster) *clientv3.Client{
		"cut off":                 func(_ *testing.T, c *kvorumtest.Cluster) *clientv3.Client { return c.Client() },
		"cut off, behind a proxy": throughProxy,
	} {
		t.Run(name, func(t *testing.T) {
			c := kvorumtest.Start(t, 3)
			follower := (c.Leader() + 1) % 3
			if n := failedPuts(t, connect(t, c), func() { c.Partition(follower) }); n > 40 {
				t.Error("want at most 40")
			}
		})
	}
	t.Run("starting", func(t *testing.T) {
		c := kvorumtest.Start(t, 3)
		follower := (c.Leader() + 1) % 3
		c.Stop(follower)
		for i := range 100 { // for it to catch up with
			if _, err := c.Client().Put(t.Context(), fmt.Sprint("large", i), strings.Repeat("v", 1<<20)); err != nil {
				t.Fatal(err)
			}
		}
		if n := failedPuts(t, clientOf(t, c.Endpoints()...), func() { c.Restart(follower) }); n > 0 {
			t.Error("want none")
		}
	})
}
