package main

import (
	"context"
	crand "crypto/rand"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/monitoring/histogram"
	"github.com/kvorum/kvorum/internal/testenv/load"
)

// steadyTimeout is how long a client waits for a response.
const steadyTimeout = 5 * time.Second

// steady measures three members below saturation, which is how most clusters run.
func steady(o options) *section {
	turn := func(verb string, send request) step {
		return func(ctx context.Context, h *target) ([]measure, error) {
			r, err := h.runSteadily(ctx, send)
			if err != nil {
				return nil, err
			}
			if r.failed > 0 {
				return nil, fmt.Errorf("%d requests failed, the first with: %w", r.failed, r.firstError)
			}
			name := fmt.Sprintf("%s at %g/s, ", verb, o.rate)
			measures := append(latencyMeasures(name, &r.latency),
				measure{name: name + "CPU time", unit: microseconds, value: r.each.cpuMicros},
				measure{name: name + "traffic between members", unit: requestBytes, value: r.each.peerBytes},
			)
			if verb == "get" {
				return measures, nil
			}
			memory, err := h.memberMemory()
			measures = append(measures, measure{name: name + "dirtied in the page cache", unit: requestBytes, value: r.each.dirtiedBytes})
			return append(measures, memory.measures(name+"%s")...), err
		}
	}
	return &section{
		Name: "steady", in: headlineGroup, members: 3, mutual: true, repeated: true,
		What:    "three members at a steady rate",
		prepare: storeKeys, steps: []step{turn("put", putRequest), turn("get", getRequest)},
	}
}

func latencyMeasures(prefix string, h *histogram.Histogram) []measure {
	return []measure{
		durationMeasure(prefix+"p50 latency", h.Quantile(0.50)),
		durationMeasure(prefix+"p99 latency", h.Quantile(0.99)),
	}
}

// storeKeys puts all keys of --keys.
func storeKeys(ctx context.Context, h *target) error {
	h.keys = load.Keys{Count: h.o.keys}
	fill := load.Fill{Keys: h.keys, Value: h.o.value}
	_, err := h.run(ctx, fill, load.Options{Streams: 8, Requests: fill.Requests()})
	return err
}

// request sends a request for a key with a value of the given size, and checks the response.
type request func(ctx context.Context, kv clientv3.KV, key string, size int) error

func putRequest(ctx context.Context, kv clientv3.KV, key string, size int) error {
	_, err := kv.Put(ctx, key, string(randomValue(size)))
	return err
}

func randomValue(size int) []byte {
	value := make([]byte, size)
	crand.Read(value)
	return value
}

func getRequest(ctx context.Context, kv clientv3.KV, key string, size int) error {
	response, err := kv.Get(ctx, key)
	if err == nil && (len(response.Kvs) != 1 || len(response.Kvs[0].Value) != size) {
		err = fmt.Errorf("get of %q did not return one value of %d bytes", key, size)
	}
	return err
}

// usage is what all members have consumed.
type usage struct{ cpuMicros, peerBytes, dirtiedBytes float64 }

// steadyResult is the outcome of an open loop.
type steadyResult struct {
	latency    histogram.Histogram // from the time at which a request was due, also if it failed
	failed     int
	firstError error
	each       usage // per request
}

// runSteadily sends requests for random keys to all members in turn, with etcd's Go client, after a warm-up.
func (h *target) runSteadily(ctx context.Context, send request) (*steadyResult, error) {
	var clients []*clientv3.Client
	for _, member := range h.all() {
		client, err := member.dial(ctx)
		if err != nil {
			return nil, err
		}
		defer client.Close()
		clients = append(clients, client)
	}
	// Both servers get the same schedule.
	random := rand.New(rand.NewPCG(uint64(h.round), 0))
	run := func(d time.Duration) *steadyResult {
		return openLoop(ctx, schedule(random, h.o.rate, d), func(ctx context.Context, i int) error {
			return send(ctx, clients[i%len(clients)], string(h.keys.Key(rand.Uint64N(h.keys.Count))), h.o.value)
		})
	}
	run(h.o.duration() / 5)

	// Reading metrics costs the members CPU time, so it happens outside of that measurement.
	peerBefore, dirtiedBefore, err1 := h.byteCounters(ctx)
	cpuBefore, err2 := h.cpu()
	r := run(h.o.duration())
	cpuAfter, err3 := h.cpu()
	peerAfter, dirtiedAfter, err4 := h.byteCounters(ctx)
	n := float64(r.latency.Count())
	r.each = usage{micros(cpuAfter-cpuBefore) / n, (peerAfter - peerBefore) / n, (dirtiedAfter - dirtiedBefore) / n}
	return r, errors.Join(err1, err2, err3, err4, ctx.Err())
}

// byteCounters returns how much all members have sent to each other, and dirtied in the page cache.
func (s *server) byteCounters(ctx context.Context) (peer, dirtied float64, err error) {
	for _, member := range s.all() {
		sent, errSent := member.metric(ctx, "etcd_network_peer_sent_bytes_total")
		written, errWritten := member.procNumber("io", "write_bytes")
		peer, dirtied, err = peer+sent, dirtied+float64(written), errors.Join(err, errSent, errWritten)
	}
	return peer, dirtied, err
}

// schedule returns when the requests of many independent clients are due: a Poisson process.
func schedule(random *rand.Rand, rate float64, d time.Duration) []time.Duration {
	due := make([]time.Duration, max(int(rate*d.Seconds()), 1))
	var seconds float64
	for i := range due {
		seconds += random.ExpFloat64() / rate
		due[i] = time.Duration(seconds * float64(time.Second))
	}
	return due
}

// openLoop starts each call when it is due, whether or not earlier ones have returned, and waits for all.
func openLoop(ctx context.Context, due []time.Duration, call func(ctx context.Context, i int) error) *steadyResult {
	var mu sync.Mutex // protects r
	var r steadyResult
	var calls sync.WaitGroup
	began := time.Now()
	for i := 0; i < len(due) && ctx.Err() == nil; i++ {
		at := began.Add(due[i])
		// The timers of an idle Go process fire up to a millisecond late, which would count as latency.
		for time.Until(at) > 0 {
			rest := syscall.NsecToTimespec(int64(time.Until(at)))
			_ = syscall.Nanosleep(&rest, nil) // after a signal, the loop sleeps again
		}
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, steadyTimeout)
			defer cancel()
			err := call(ctx, i)
			took := time.Since(at)
			mu.Lock()
			defer mu.Unlock()
			r.latency.Add(took)
			if err != nil {
				if r.failed++; r.failed == 1 {
					r.firstError = err
				}
			}
		})
	}
	calls.Wait()
	return &r
}
