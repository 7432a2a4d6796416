//go:build process

package hostile

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

const (
	clientKeys  = 200
	testTimeout = time.Minute // for a request that has to succeed
	attempt     = 10 * time.Second
)

// client is a well-behaved client: it puts a key, gets it, and watches all its
// keys, one request at a time. It retries failed requests, since members may
// elect a new leader, and measures the time until they succeed.
type client struct {
	t *testing.T
	c *clientv3.Client

	turn                sync.Mutex // held during a round; holding it pauses the client
	stopWork, stopWatch context.CancelFunc
	working, watching   sync.WaitGroup

	mu struct {
		sync.Mutex
		rounds int
		times  []time.Duration // of requests since mark
		calm   []time.Duration // of those before
		begun  time.Time       // of the current request
		stored map[string]string
		seen   map[string]string // by the watch
		failed error
	}
}

func newClient(t *testing.T, servers []*process.Server) *client {
	t.Helper()
	var endpoints []string
	for _, s := range servers {
		endpoints = append(endpoints, s.ClientAddr)
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop(), DialTimeout: testTimeout})
	if err != nil {
		t.Fatal(err)
	}
	w := &client{t: t, c: c}
	w.mu.stored, w.mu.seen = map[string]string{}, map[string]string{}
	var work, watch context.Context
	work, w.stopWork = context.WithCancel(context.Background())
	watch, w.stopWatch = context.WithCancel(context.Background())
	w.watching.Go(func() { w.watch(watch, c.Watch(watch, "good/", clientv3.WithPrefix(), clientv3.WithRev(1))) })
	w.working.Go(func() { w.work(work) })
	t.Cleanup(func() {
		w.stop(false)
		c.Close()
	})
	return w
}

func (w *client) work(ctx context.Context) {
	for n := 0; ctx.Err() == nil; n++ {
		w.turn.Lock()
		w.round(ctx, fmt.Sprintf("good/%03d", n%clientKeys), strconv.Itoa(n))
		w.turn.Unlock()
		select {
		case <-time.After(2 * time.Millisecond): // leaves CPU time for the attack
		case <-ctx.Done():
		}
	}
}

func (w *client) round(ctx context.Context, key, value string) {
	ok := w.request(ctx, func(ctx context.Context) error {
		_, err := w.c.Put(ctx, key, value)
		return err
	})
	if !ok {
		return
	}
	w.mu.Lock()
	w.mu.stored[key] = value
	w.mu.Unlock()
	w.request(ctx, func(ctx context.Context) error {
		r, err := w.c.Get(ctx, key)
		if err == nil && (len(r.Kvs) != 1 || string(r.Kvs[0].Value) != value) {
			w.fail(fmt.Errorf("%s was put as %s and read as %v", key, value, r.Kvs))
		}
		return err
	})
	w.mu.Lock()
	w.mu.rounds++
	w.mu.Unlock()
}

// request retries a request until it succeeds or ctx ends, and returns whether it has
// succeeded.
func (w *client) request(ctx context.Context, ask func(context.Context) error) bool {
	began := time.Now()
	w.mu.Lock()
	w.mu.begun = began
	w.mu.Unlock()
	var err error
	for {
		one, cancel := context.WithTimeout(ctx, attempt)
		err = ask(one)
		cancel()
		if err == nil || ctx.Err() != nil {
			break
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.begun = time.Time{}
	if err == nil {
		w.mu.times = append(w.mu.times, time.Since(began))
	}
	return err == nil
}

func (w *client) watch(ctx context.Context, responses clientv3.WatchChan) {
	revision := int64(0)
	for r := range responses {
		if err := r.Err(); err != nil && ctx.Err() == nil {
			w.fail(fmt.Errorf("the watch ended: %w", err))
		}
		w.mu.Lock()
		for _, e := range r.Events {
			if e.Kv.ModRevision <= revision {
				w.mu.failed = fmt.Errorf("the watch sent revision %d after %d", e.Kv.ModRevision, revision)
			}
			revision = e.Kv.ModRevision
			w.mu.seen[string(e.Kv.Key)] = string(e.Kv.Value)
		}
		w.mu.Unlock()
	}
}

func (w *client) fail(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.failed = err
}

// mark separates the measurements before an attack from those during it.
func (w *client) mark() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.calm, w.mu.times = w.mu.times, nil
}

// worst returns the longest request before and after mark, including the
// current one.
func (w *client) worst() (calm, attacked time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	times := append([]time.Duration{0}, w.mu.times...)
	if !w.mu.begun.IsZero() {
		times = append(times, time.Since(w.mu.begun))
	}
	return slices.Max(append([]time.Duration{0}, w.mu.calm...)), slices.Max(times)
}

// quantile returns a quantile of the requests before and after mark.
func (w *client) quantile(q float64) (calm, attacked time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	of := func(times []time.Duration) time.Duration {
		if len(times) == 0 {
			return 0
		}
		sorted := slices.Sorted(slices.Values(times))
		return sorted[int(q*float64(len(sorted)-1))]
	}
	return of(w.mu.calm), of(w.mu.times)
}

// rounds returns how many keys the client has written and read.
func (w *client) rounds() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.rounds
}

// stop ends the client. If the servers still respond, its watch first receives
// everything that was stored.
func (w *client) stop(served bool) {
	w.t.Helper()
	w.stopWork()
	w.working.Wait()
	if served {
		wait.For(w.t, "the watch of the well-behaved client", func() bool {
			w.mu.Lock()
			defer w.mu.Unlock()
			for key, value := range w.mu.stored {
				if !current(value, w.mu.seen[key]) {
					return w.mu.failed != nil // check reports it
				}
			}
			return true
		})
	}
	w.stopWatch()
	w.watching.Wait()
}

// current reports whether held is a possible value of a key whose last
// acknowledged value is stored. A put that was in progress when the client
// stopped may have succeeded.
func current(stored, held string) bool {
	n, _ := strconv.Atoi(stored)
	return held == stored || held == strconv.Itoa(n+clientKeys)
}

// check compares what the client stored, and what its watch received, with what
// the servers hold. The client has stopped.
func (w *client) check() {
	w.t.Helper()
	var r *clientv3.GetResponse
	wait.For(w.t, "the data of the well-behaved client", func() bool {
		ctx, cancel := context.WithTimeout(w.t.Context(), attempt)
		defer cancel()
		var err error
		r, err = w.c.Get(ctx, "good/", clientv3.WithPrefix())
		return err == nil
	})
	held := map[string]string{}
	for _, kv := range r.Kvs {
		held[string(kv.Key)] = string(kv.Value)
	}
	if w.mu.failed != nil {
		w.t.Error(w.mu.failed)
	}
	for key, value := range w.mu.stored {
		if !current(value, held[key]) {
			w.t.Errorf("%s is %q, %q was stored", key, held[key], value)
		}
	}
}
