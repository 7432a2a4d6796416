package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

const (
	tailsRate  = 4000 // puts a second
	tailsValue = 1 << 10
)

// putTails measures how long puts take while the server has much else to do: at a steady rate it
// writes files of its table, and a client compacts the history and saves a snapshot in turn. The
// puts do not wait for each other.
func putTails(o options) *section {
	keys := load.Keys{Count: o.big / 4}
	return &section{Name: "tails", What: fmt.Sprintf("%d puts of %d bytes a second, with compactions and snapshots of %d keys", tailsRate, tailsValue, keys.Count), steps: []step{
		func(ctx context.Context, h *target) ([]measure, error) {
			fill := load.Fill{Keys: keys, Value: tailsValue}
			if _, err := h.run(ctx, fill, load.Options{Requests: fill.Requests()}); err != nil {
				return nil, err
			}
			if err := awaitIdle(ctx, h.server); err != nil {
				return nil, err
			}
			maintenance, stop := context.WithCancel(ctx)
			defer stop()
			done := make(chan error, 1)
			snapshots := 0
			go func() {
				done <- h.asRoot(ctx, func(c *clientv3.Client) (err error) {
					snapshots, err = maintain(maintenance, c)
					return err
				})
			}()
			puts := load.Put{Keys: keys, Value: tailsValue}
			result, err := h.run(ctx, puts, load.Options{
				Conns: o.conns, Streams: 500, Rate: tailsRate, Warmup: time.Second, Duration: o.duration(), Seed: 1,
			})
			stop()
			if err = errors.Join(err, <-done); err != nil {
				return nil, err
			}
			measures := []measure{
				{name: "puts", unit: perSecond, value: result.Rate()},
				{name: "snapshots saved", unit: number, value: float64(snapshots)},
			}
			for _, q := range []float64{50, 90, 99, 99.9, 99.99} {
				measures = append(measures, durationMeasure(fmt.Sprintf("%g %% of the puts within", q), result.Latency.Quantile(q/100)))
			}
			return append(measures, durationMeasure("all within", result.Latency.Max())), nil
		},
	}}
}

// maintain compacts the history and saves a snapshot in turn, with pauses, until ctx ends. It
// returns the number of snapshots.
func maintain(ctx context.Context, c *clientv3.Client) (snapshots int, err error) {
	const pause = 5 * time.Second
	for {
		if wait(ctx, pause) != nil {
			return snapshots, nil
		}
		head, err := c.Get(ctx, "/")
		if err == nil {
			_, err = c.Compact(ctx, head.Header.Revision)
		}
		if err == nil && wait(ctx, pause) == nil {
			var r io.ReadCloser
			if r, err = c.Snapshot(ctx); err == nil {
				_, err = io.Copy(io.Discard, r)
			}
		}
		if ctx.Err() != nil {
			return snapshots, nil
		}
		if err != nil {
			return snapshots, err
		}
		snapshots++
	}
}
