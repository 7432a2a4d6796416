package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

// target is a server with the keys that the steps of a section use.
type target struct {
	*server
	o    options
	keys load.Keys
	hot  load.Keys // few keys that are written repeatedly

	round      int    // of a repeated step
	awaitOther func() // with --pair: returns once the other version is ready to be measured too
}

func newTarget(o options, s *server) *target {
	keys := load.Keys{Count: o.big}
	hot := keys
	hot.Bytes, hot.Count = 24, max(o.big/100, 1)
	return &target{server: s, o: o, keys: keys, hot: hot, awaitOther: func() {}}
}

func bigSection(o options) *section {
	return &section{Name: "big", What: fmt.Sprintf("%d keys", o.big), steps: []step{
		loadMany, memoryOfMany, pages, pages1, memoryAfterWork, restartAfterStop, killed, supersede, compaction,
	}}
}

func loadMany(ctx context.Context, h *target) ([]measure, error) {
	fill := load.Put{Keys: h.keys, Value: h.o.value, Order: load.Scattered}
	result, err := fillUp(ctx, h.o, h.server, fill, h.keys.Count)
	if err != nil {
		return nil, err
	}
	return []measure{
		{name: "loading", unit: perSecond, value: result.Rate()},
		durationMeasure("loading, p99", result.Latency.Quantile(0.99)),
		durationMeasure("loading, CPU for each", result.PerRequest(result.ServerCPU)),
	}, nil
}

func memoryOfMany(ctx context.Context, h *target) ([]measure, error) {
	parts, err := settledMemory("%s after loading")(ctx, h)
	if err != nil {
		return nil, err
	}
	disk, err := h.disk()
	return append(parts,
		measure{name: "memory after loading", unit: byteCount, value: parts[0].value + parts[1].value}.withGoal(goal{Of: ofBoth, AtMost: 0.7}),
		measure{name: "disk after loading", unit: byteCount, value: float64(disk)}.withGoal(goal{Of: ofBoth, AtMost: 0.6}),
	), err
}

func pages(ctx context.Context, h *target) ([]measure, error) {
	result, err := h.page(ctx, 4)
	if err != nil {
		return nil, err
	}
	return []measure{
		{name: "page of 1000, 8 callers", unit: perSecond, value: result.Rate()},
		durationMeasure("page of 1000, 8 callers, p50", result.Latency.Quantile(0.50)),
		durationMeasure("page of 1000, 8 callers, p99", result.Latency.Quantile(0.99)),
		durationMeasure("page of 1000, 8 callers, CPU for each", result.PerRequest(result.ServerCPU)),
	}, nil
}

func pages1(ctx context.Context, h *target) ([]measure, error) {
	result, err := h.page(ctx, 0)
	if err != nil {
		return nil, err
	}
	return []measure{
		measure{name: "page of 1000, one caller", unit: perSecond, value: result.Rate()}.withGoal(goal{Of: ofBoth, AtLeast: 30}),
		durationMeasure("page of 1000, one caller, p50", result.Latency.Quantile(0.50)),
		durationMeasure("page of 1000, one caller, p99", result.Latency.Quantile(0.99)),
	}, nil
}

// page reads pages with the given number of callers on two connections, or with
// a single caller if it is 0.
func (h *target) page(ctx context.Context, streams int) (*load.Result, error) {
	conns := 2
	if streams == 0 {
		conns = 1
	}
	// Longer than a round, because a page can take very long.
	duration := 3 * time.Duration(h.o.seconds*float64(time.Second))
	return h.run(ctx, load.Page{Keys: h.keys, Value: h.o.value}, load.Options{
		Conns: conns, Streams: streams, Warmup: duration / 15, Duration: duration,
	})
}

func memoryAfterWork(ctx context.Context, h *target) ([]measure, error) {
	get := load.Get{Keys: h.keys, Value: h.o.value}
	duration := h.o.duration()
	if _, err := h.run(ctx, get, load.Options{Conns: h.o.conns, Streams: h.o.streams, Duration: duration}); err != nil {
		return nil, err
	}
	resident, err := h.steadyMemory(ctx)
	return []measure{{name: "memory after pages and gets", unit: byteCount, value: float64(resident)}}, err
}

// restartAfterStop restarts the server after SIGTERM.
func restartAfterStop(ctx context.Context, h *target) ([]measure, error) {
	stops, starts, disk, err := h.restart(ctx, syscall.SIGTERM, func() error { return nil })
	if err != nil {
		return nil, err
	}
	resident, err := h.steadyMemory(ctx)
	return []measure{
		{name: "stopping at SIGTERM", unit: microseconds, value: stops},
		{name: "disk while stopped", unit: byteCount, value: disk},
		measure{name: "start until first response", unit: microseconds, value: starts}.withGoal(goal{Of: ofBoth, AtMost: 0.3}),
		{name: "memory after start", unit: byteCount, value: float64(resident)},
	}, err
}

// killed kills the server directly after an acknowledged put and starts it
// again. All acknowledged puts must exist.
func killed(ctx context.Context, h *target) ([]measure, error) {
	last := load.Keys{Prefix: "last", Count: 1000}
	burst := func() error {
		_, err := h.run(ctx, load.Put{Keys: last, Value: h.o.value, Order: load.InTurn}, load.Options{Streams: 8, Requests: int64(last.Count)})
		return err
	}
	_, starts, _, err := h.restart(ctx, syscall.SIGKILL, burst)
	if err != nil {
		return nil, err
	}
	if _, err := h.run(ctx, load.Get{Keys: last, Value: h.o.value}, load.Options{Streams: 8, Requests: 10 * int64(last.Count)}); err != nil {
		return nil, fmt.Errorf("an acknowledged put is missing: %w", err)
	}
	return []measure{{name: "start after kill -9", unit: microseconds, value: starts}}, nil
}

// restart calls prepare, stops the server and starts it again, once in each
// round. It returns the medians of the times in microseconds, and of the size
// on disk in between.
func (h *target) restart(ctx context.Context, signal syscall.Signal, prepare func() error) (stops, starts, disk float64, err error) {
	var stopped, started, held []float64
	for range min(h.o.rounds, 3) {
		if err := prepare(); err != nil {
			return 0, 0, 0, err
		}
		took, err := h.stop(signal)
		if err != nil {
			return 0, 0, 0, err
		}
		bytes, err := h.disk()
		if err != nil {
			return 0, 0, 0, err
		}
		began := time.Now()
		if err := h.start(); err != nil {
			return 0, 0, 0, err
		}
		limit, cancel := context.WithTimeout(ctx, 2*time.Minute)
		err = h.poll(limit, time.Millisecond, func() error {
			_, err := h.run(limit, load.Get{Keys: h.keys, Value: h.o.value}, load.Options{Requests: 1})
			return err
		})
		cancel()
		if err != nil {
			return 0, 0, 0, err
		}
		stopped, started, held = append(stopped, micros(took)), append(started, micros(time.Since(began))), append(held, float64(bytes))
	}
	return median(stopped), median(started), median(held), nil
}

// supersede puts a few keys again and again, half as many times as there are
// keys in total. Then it measures the steady load without a compaction.
func supersede(ctx context.Context, h *target) ([]measure, error) {
	put := load.Put{Keys: h.hot, Value: h.o.value}
	if _, err := fillUp(ctx, h.o, h.server, put, h.keys.Count/2); err != nil {
		return nil, err
	}
	if err := awaitIdle(ctx, h.server); err != nil {
		return nil, err
	}
	duration := h.o.duration()
	before, err := h.run(ctx, put, load.Options{Conns: steadyConns, Streams: steadyStreams, Warmup: duration / 5, Duration: duration})
	if err != nil {
		return nil, err
	}
	return []measure{
		{name: "steady puts", unit: perSecond, value: before.Rate()},
		durationMeasure("steady puts, p99", before.Latency.Quantile(0.99)),
		durationMeasure("steady puts, longest", before.Latency.Max()),
	}, nil
}

// The steady load does not saturate the server, so that a long latency is a
// stall and not a queue.
const steadyConns, steadyStreams = 2, 4

// compaction compacts at the current revision, and measures the latencies of
// puts during that and for a while afterwards.
func compaction(ctx context.Context, h *target) ([]measure, error) {
	head, err := load.Head(ctx, h.at(load.Options{}))
	if err != nil {
		return nil, err
	}
	took := time.Duration(0)
	during, err := h.runDuring(ctx, load.Put{Keys: h.hot, Value: h.o.value}, load.Options{Conns: steadyConns, Streams: steadyStreams}, func() error {
		err := wait(ctx, 200*time.Millisecond) // wait for the puts to begin
		if err == nil {
			began := time.Now()
			_, err = h.run(ctx, load.Compact{Revision: head}, load.Options{Requests: 1})
			took = time.Since(began)
		}
		if err == nil {
			err = wait(ctx, 2*time.Second)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("compaction at %d: %w", head, err)
	}
	resident, err := h.steadyMemory(ctx)
	if err != nil {
		return nil, err
	}
	disk, err := h.disk()
	return []measure{
		durationMeasure("compaction", took),
		{name: "puts meanwhile", unit: perSecond, value: during.Rate()},
		durationMeasure("puts meanwhile, p99", during.Latency.Quantile(0.99)),
		durationMeasure("puts meanwhile, longest", during.Latency.Max()).withGoal(goal{AtMost: 50_000}),
		{name: "memory after compaction", unit: byteCount, value: float64(resident)},
		{name: "disk after compaction", unit: byteCount, value: float64(disk)},
	}, err
}

// runDuring runs the load until do returns.
func (h *target) runDuring(ctx context.Context, l load.Load, o load.Options, do func() error) (*load.Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type outcome struct {
		result *load.Result
		err    error
	}
	driven := make(chan outcome, 1)
	go func() {
		result, err := h.run(ctx, l, o)
		driven <- outcome{result, err}
	}()
	err := do()
	cancel()
	last := <-driven
	return last.result, errors.Join(err, last.err)
}
