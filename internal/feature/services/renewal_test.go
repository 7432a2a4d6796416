package services

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// These tests check that the fast path of heartbeats over HTTP has the same effect as Heartbeat.

const beatRequest = "PUT /api/v1/services/web/n1?"

// serve runs a module whose catalog follows a store. The result sends a request that must succeed, and returns the response's body.
func (c contest) serve(store kvstore.Store) (_ *Module, send func(request string) string) {
	m := New(route.Host{Store: store, Metrics: new(metric.Registry), Logger: slog.New(slog.DiscardHandler)})
	var running sync.WaitGroup
	running.Go(func() { m.Run(c.Context()) })
	c.Cleanup(running.Wait)
	if !m.awaitLoad(c.Context()) {
		c.Fatal("the catalog is not loaded")
	}
	do := c.store.Routes(m)
	return m, func(request string) string {
		c.Helper()
		return do(request, "", http.StatusOK).Body.String()
	}
}

func TestFastPath_WritesEachChange(t *testing.T) {
	for change, want := range map[string]string{
		"addr=10.0.0.2:80": `"addr":"10.0.0.2:80"`, "weight=7": `"weight":7`, "tag=eu": `"tags":["eu"]`, "meta=zone=a": `"zone":"a"`,
		"note=busy": `"note":"busy"`, "owner=me": `"owner":"me"`, "failed=true": `"status":"failing"`,
	} {
		withContest(t, func(c contest) {
			_, send := c.serve(c.store.Store)
			send(beatRequest)
			send(beatRequest + change)
			if list := send("GET /api/v1/services/web?all"); !strings.Contains(list, want) {
				c.Errorf("after a heartbeat with %s, the list is %s", change, list)
			}
		})
	}
}

func TestFastPath_AppliesANewTTL(t *testing.T) {
	withContest(t, func(c contest) {
		_, send := c.serve(c.store.Store)
		send(beatRequest)
		send(beatRequest + "ttl=1h")
		time.Sleep(2 * DefaultTTL)
		if list := send("GET /api/v1/services/web?all"); !strings.Contains(list, `"status":"passing"`) {
			c.Errorf("after the former TTL, the list is %s", list)
		}
	})
}

func TestFastPath_RenewsTheRecordToo(t *testing.T) {
	withContest(t, func(c contest) {
		m, send := c.serve(c.store.Store)
		send(beatRequest)
		first := m.catalog.Writer("web", "n1")
		for began := time.Now(); time.Since(began) < 2*recordTTL*time.Second; time.Sleep(DefaultTTL / 3) {
			send(beatRequest)
		}
		if last := m.catalog.Writer("web", "n1"); last != first {
			c.Errorf("the record has changed from %+v to %+v", first, last)
		}
	})
}

func TestFastPath_DoesNotRelyOnAStaleCatalog(t *testing.T) {
	withContest(t, func(c contest) {
		var cut atomic.Bool
		m, send := c.serve(c.store.Client(func(call memstore.Call) error {
			if cut.Load() {
				return rpctypes.ErrGRPCNoLeader
			}
			return call.Execute()
		}))
		const request = beatRequest + "ttl=1h"
		send(request)
		cut.Store(true)
		for began := time.Now(); !m.Freshness().Stale; time.Sleep(time.Second) {
			if time.Since(began) > time.Minute {
				c.Fatal("the catalog does not become stale")
			}
		}
		c.drain()
		if result := send(request); !strings.Contains(result, string(Drained)) {
			c.Errorf("the heartbeat of a drained instance yields %s", result)
		}
	})
}

// The store checks a token only when a stream is opened, and the stream of a busy client may never be idle.
func TestStreams_DoNotReuseAStreamThatWasInUseWhenTheOthersWereClosed(t *testing.T) {
	withContest(t, func(c contest) {
		var (
			pool streams
			used []context.Context
		)
		defer pool.close()
		r := &route.Request{Store: c.store.Client(func(call memstore.Call) error {
			if used = append(used, call.Context); len(used) == 2 {
				pool.closeOld()
			}
			return call.Execute()
		})}
		for range 3 {
			if _, err := pool.renew(c.Context(), r, []int64{1}); err != nil {
				c.Fatal(err)
			}
		}
		if used[1] != used[0] || used[2] == used[1] {
			c.Errorf("the second renewal has reused the stream: %t; the third: %t", used[1] == used[0], used[2] == used[1])
		}
	})
}
