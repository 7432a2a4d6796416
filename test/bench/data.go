package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

// pairedRates runs puts in two ways in turn and returns the medians of the first rate, and of the
// second one as a share of the first, with the CPU time for each put.
func pairedRates(o options, run [2]func(round int) (*load.Result, error)) (rate, share float64, cpu [2]float64, err error) {
	var rates, ratios []float64
	var cpus [2][]float64
	for round := range o.rounds {
		var results [2]turn
		for place := range run {
			i := (place + round) % len(run)
			r, err := run[i](round)
			if err != nil {
				return 0, 0, cpu, err
			}
			results[i] = turnOf(r)
			cpus[i] = append(cpus[i], results[i].ServerCPU)
		}
		rates, ratios = append(rates, results[0].Rate), append(ratios, results[1].Rate/results[0].Rate)
	}
	return median(rates), median(ratios), [2]float64{median(cpus[0]), median(cpus[1])}, nil
}

// puts returns a load of puts for one round.
func (o options) puts(round int) (load.Load, load.Options) {
	duration := o.duration()
	return load.Put{Keys: load.Keys{Count: o.keys}, Value: o.value},
		load.Options{Conns: o.conns, Streams: o.streams, Seed: uint64(round), Warmup: duration / 5, Duration: duration}
}

// savingSnapshots measures a steady load of puts while snapshots are saved, one after the other.
func savingSnapshots(o options) *section {
	steady := o
	steady.conns, steady.streams = steadyConns, steadyStreams
	return &section{Name: "data-save", What: fmt.Sprintf("saving %d keys", o.big), steps: []step{
		func(ctx context.Context, h *target) ([]measure, error) {
			_, err := fillUp(ctx, o, h.server, load.Put{Keys: load.Keys{Count: o.big}, Value: o.value, Order: load.Scattered}, o.big)
			return nil, err
		},
		func(ctx context.Context, h *target) ([]measure, error) {
			var saved int64
			var saving time.Duration
			alone := func(round int) (*load.Result, error) {
				puts, options := steady.puts(round)
				return h.run(ctx, puts, options)
			}
			meanwhile := func(round int) (*load.Result, error) {
				puts, options := steady.puts(round)
				saveCtx, stop := context.WithCancel(ctx)
				defer stop()
				done := make(chan error, 1)
				go func() {
					done <- h.asRoot(ctx, func(c *clientv3.Client) error {
						for {
							began := time.Now()
							r, err := c.Snapshot(saveCtx)
							if err != nil {
								return err
							}
							n, err := io.Copy(io.Discard, r)
							saved, saving = saved+n, saving+time.Since(began)
							if err != nil {
								return err
							}
						}
					})
				}()
				result, err := h.run(ctx, puts, options)
				stop()
				if saveErr := <-done; saveCtx.Err() == nil {
					err = errors.Join(err, saveErr)
				}
				return result, err
			}
			rate, ratio, _, err := pairedRates(o, [2]func(int) (*load.Result, error){alone, meanwhile})
			return []measure{
				{name: "puts", unit: perSecond, value: rate},
				measure{name: "puts while snapshots are saved / before", unit: share, value: ratio}.withGoal(goal{Of: ofKvorum, AtLeast: 0.9}),
				{name: "snapshots, bytes a second", unit: byteCount, value: float64(saved) / saving.Seconds()},
			}, err
		},
	}}
}

// savingChanges compares puts to a server that saves its changes, and to one that does not.
func savingChanges(o options) *section {
	return &section{Name: "data-backup", What: "automatic backups, with changes every five seconds", alone: true, steps: []step{
		func(ctx context.Context, h *target) ([]measure, error) {
			saving := h.product
			saving.name = "saving"
			saving.flags = append(saving.flags, "--backup-to="+filepath.Join(h.dir, "backups"))
			other, err := newServer(ctx, saving, filepath.Dir(h.dir), 1)
			if err != nil {
				return nil, err
			}
			defer other.remove()
			var run [2]func(int) (*load.Result, error)
			for i, s := range []*server{h.server, other} {
				run[i] = func(round int) (*load.Result, error) {
					puts, options := o.puts(round)
					return s.run(ctx, puts, options)
				}
			}
			rate, ratio, cpu, err := pairedRates(o, run)
			return []measure{
				{name: "puts without", unit: perSecond, value: rate},
				measure{name: "with / without", unit: share, value: ratio}.withGoal(goal{Of: ofKvorum, AtLeast: 0.97}),
				{name: "CPU for a put without", unit: microseconds, value: cpu[0]},
				{name: "CPU for a put with", unit: microseconds, value: cpu[1]},
			}, err
		},
	}}
}

// followerLag measures the time from a put to its event in a cluster that follows.
func followerLag(o options) *section {
	const rate, watchers = 5000, 10
	return &section{Name: "data-follow", What: fmt.Sprintf("a following cluster, at %d puts a second", rate), alone: true, steps: []step{
		func(ctx context.Context, h *target) ([]measure, error) {
			following := h.product
			following.name = "following"
			following.flags = append(following.flags, "--follow="+h.url(h.client))
			follower, err := newServer(ctx, following, filepath.Dir(h.dir), 1)
			if err != nil {
				return nil, err
			}
			defer follower.remove()
			keys := load.Keys{Count: o.keys}
			var all []measure
			for i, s := range []*server{h.server, follower} {
				watch := load.Watch{Timed: true, Span: func(i int) ([]byte, []byte) { return keys.Part(i, watchers) }}
				duration := o.duration()
				listen := load.Options{Conns: watchers, Streams: 1, Warmup: duration / 5, Duration: duration}
				streams, err := load.Open(ctx, watch, s.at(listen))
				if err != nil {
					return nil, err
				}
				put := load.Put{Keys: keys, Value: o.value, Timed: true}
				_, err = h.runDuring(ctx, put, load.Options{Conns: o.conns, Streams: o.streams, Rate: rate}, func() error {
					err := wait(ctx, listen.Warmup)
					return errors.Join(err, streams.Measure(ctx, listen.Duration))
				})
				result := streams.Close()
				if err = errors.Join(err, result.Err()); err != nil {
					return nil, err
				}
				name := [2]string{"event in the source", "event in the following cluster"}[i]
				tail := durationMeasure(name+", p99", result.Latency.Quantile(0.99))
				if i == 1 {
					tail = tail.withGoal(goal{Of: ofKvorum, AtMost: 100_000})
				}
				all = append(all, measure{name: name + "s", unit: perSecond, value: result.Rate()},
					durationMeasure(name+", p50", result.Latency.Quantile(0.5)), tail)
			}
			return all, nil
		},
	}}
}
