package main

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

// manyPods stores objects like the pods of Kubernetes, each of them twice, so that half of the bytes
// are history.
func manyPods(o options) *section {
	count := max(o.big/3, 1)
	pods := load.PutPods{Keys: load.Keys{Prefix: "/registry/pods/", Count: count}}
	inOrder := pods
	inOrder.Order = load.Scattered
	written := 2 * int64(count) // versions, besides those of the timed puts

	// timed measures puts of random keys.
	timed := func(ctx context.Context, h *target) (*load.Result, error) {
		if err := awaitIdle(ctx, h.server); err != nil {
			return nil, err
		}
		return h.run(ctx, pods, load.Options{Conns: o.conns, Streams: steadyStreams, Warmup: o.duration() / 5, Duration: o.duration()})
	}
	rate := func(name string) step {
		return func(ctx context.Context, h *target) ([]measure, error) {
			result, err := timed(ctx, h)
			if err != nil {
				return nil, err
			}
			return []measure{
				{name: name, unit: perSecond, value: result.Rate()},
				durationMeasure(name+", p99", result.Latency.Quantile(0.99)),
			}, nil
		}
	}
	fill := func(ctx context.Context, h *target) ([]measure, error) {
		for range 2 {
			if _, err := fillUp(ctx, o, h.server, inOrder, count); err != nil {
				return nil, err
			}
		}
		memory, err := settledMemory("%s")(ctx, h)
		if err != nil {
			return nil, err
		}
		disk, err := h.disk()
		data := written * int64(pods.Mean())
		return append(memory,
			measure{name: "values", unit: byteCount, value: float64(data)},
			measure{name: "disk, as a share of the values", unit: share, value: float64(disk) / float64(data)}.withGoal(goal{AtMost: 0.35}),
		), err
	}
	starts := func(ctx context.Context, h *target) ([]measure, error) {
		probe := *h // asks for one key, whose size is known
		probe.keys = load.Keys{Prefix: "probe", Count: 1}
		put := func() error {
			_, err := h.run(ctx, load.Put{Keys: probe.keys, Value: o.value}, load.Options{Requests: 1})
			return err
		}
		_, stopped, _, err := probe.restart(ctx, syscall.SIGTERM, put)
		if err != nil {
			return nil, err
		}
		_, killed, _, err := probe.restart(ctx, syscall.SIGKILL, put)
		return []measure{
			measure{name: "start", unit: microseconds, value: stopped}.withGoal(goal{AtMost: 5e6}),
			measure{name: "start after kill -9", unit: microseconds, value: killed}.withGoal(goal{AtMost: 5e6}),
		}, err
	}
	// compact compacts half of the history, and measures the puts from then on.
	compact := func(ctx context.Context, h *target) ([]measure, error) {
		before, err := timed(ctx, h)
		if err != nil {
			return nil, err
		}
		head, err := load.Head(ctx, h.at(load.Options{}))
		if err != nil {
			return nil, err
		}
		half := head - written/4
		if _, err := h.run(ctx, load.Compact{Revision: half}, load.Options{Requests: 1}); err != nil {
			return nil, fmt.Errorf("compaction at %d: %w", half, err)
		}
		during, err := h.run(ctx, pods, load.Options{Conns: o.conns, Streams: steadyStreams, Duration: max(o.duration(), 10*time.Second)})
		if err != nil {
			return nil, err
		}
		return []measure{
			measure{name: "puts while half of the history is removed, compared to before", unit: share, value: during.Rate() / before.Rate()}.withGoal(goal{AtLeast: 0.9}),
		}, nil
	}
	return &section{Name: "pods", What: fmt.Sprintf("%d objects like pods of 15 KB, each written twice", count), steps: []step{
		rate("puts, empty store"), fill, rate("puts, full store"), starts, compact,
	}}
}
