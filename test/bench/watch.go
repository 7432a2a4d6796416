package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

// single is the key for watchMany.
var single = load.Keys{Prefix: "one", Count: 1}

// watchMany measures the rate of events with many watchers of a key that is put
// as fast as possible.
func watchMany(o options) comparison {
	const conns, each = 10, 100
	return comparison{
		name: "watch-many", what: "1000 watchers of one key, events", conns: conns, streams: each,
		goal: &goal{Of: ofRate, AtLeast: 4},
		measure: func(ctx context.Context, o options, s *server, l load.Options) (*load.Result, error) {
			key := single.Key(0)
			watch := load.Watch{Watchers: each, Span: func(int) ([]byte, []byte) { return key, nil }}
			listen := l
			listen.Streams = 1
			put := load.Put{Keys: single, Value: o.value}
			return measureEvents(ctx, s, watch, listen, put, load.Options{Streams: 16, Seed: l.Seed}, conns*each)
		},
	}
}

// watchLatency measures the time from a put to its event.
func watchLatency(o options) comparison {
	const watchers, rate = 10, 5000
	return comparison{
		name: "watch-latency", what: "event, at 5000 puts a second", conns: watchers, streams: 1,
		goal: &goal{Of: ofTail, AtMost: 0.5},
		measure: func(ctx context.Context, o options, s *server, l load.Options) (*load.Result, error) {
			keys := load.Keys{Count: max(o.keys/watchers, 1) * watchers}
			watch := load.Watch{Timed: true, Span: func(i int) ([]byte, []byte) {
				return keys.Part(i, watchers)
			}}
			put := load.Put{Keys: keys, Value: o.value, Timed: true}
			return measureEvents(ctx, s, watch, l, put, load.Options{Conns: o.conns, Streams: o.streams, Rate: rate, Seed: l.Seed}, 1)
		},
	}
}

// measureEvents measures the events during a load of puts, and checks that each
// put causes the given number of events.
func measureEvents(ctx context.Context, s *server, watch load.Watch, listen load.Options, put load.Load, puts load.Options, times int64) (*load.Result, error) {
	before, err := load.Head(ctx, s.at(load.Options{}))
	if err != nil {
		return nil, err
	}
	streams, err := load.Open(ctx, watch, s.at(listen))
	if err != nil {
		return nil, err
	}
	h := target{server: s}
	_, err = h.runDuring(ctx, put, puts, func() error {
		err := wait(ctx, listen.Warmup)
		return errors.Join(err, streams.Measure(ctx, listen.Duration))
	})
	if err == nil {
		err = awaitEvents(ctx, s, streams, before, times)
	}
	result := streams.Close()
	return result, errors.Join(err, result.Err())
}

// awaitEvents waits until there were as many events as expected for the
// revisions after since, and returns an error if there were more.
func awaitEvents(ctx context.Context, s *server, streams *load.Streams, since, times int64) error {
	head, err := load.Head(ctx, s.at(load.Options{}))
	if err != nil {
		return err
	}
	want := (head - since) * times
	const eventTimeout = time.Minute
	for until := time.Now().Add(eventTimeout); streams.Received() < want; {
		if time.Now().After(until) {
			return fmt.Errorf("received %d of %d events after %v", streams.Received(), want, eventTimeout)
		}
		if err := wait(ctx, 5*time.Millisecond); err != nil {
			return err
		}
	}
	if got := streams.Received(); got != want {
		return fmt.Errorf("received %d events instead of %d", got, want)
	}
	return nil
}

// openIdle opens watchers of keys that do not change, each of another one.
func (h *target) openIdle(ctx context.Context, conns, each int) (*load.Streams, error) {
	watched := load.Keys{Prefix: "watched", Count: uint64(conns * each)}
	return load.Open(ctx, load.Watch{Watchers: each, Span: func(i int) ([]byte, []byte) {
		return watched.Key(uint64(i)), nil
	}}, h.at(load.Options{Conns: conns}))
}

// watchIdle measures the cost of idle watchers.
func watchIdle(o options) *section {
	conns := min(100, o.clients)
	each := o.clients / conns
	return &section{Name: "watch-idle", What: fmt.Sprintf("%d idle watchers on %d connections", conns*each, conns), steps: []step{
		func(ctx context.Context, h *target) ([]measure, error) {
			without, err := h.steadyRate(ctx)
			if err != nil {
				return nil, err
			}
			before, err := h.steadyMemory(ctx)
			if err != nil {
				return nil, err
			}
			began := time.Now()
			streams, err := h.openIdle(ctx, conns, each)
			if err != nil {
				return nil, err
			}
			defer streams.Close()
			took := time.Since(began)
			after, err := h.steadyMemory(ctx)
			if err != nil {
				return nil, err
			}
			with, err := h.steadyRate(ctx)
			if err == nil && streams.Received() > 0 {
				err = errors.New("idle watchers have received events")
			}
			return []measure{
				{name: "watchers created", unit: perSecond, value: float64(conns*each) / took.Seconds()},
				measure{name: "memory for them", unit: byteCount, value: float64(after - before)}.withGoal(goal{Of: ofBoth, AtMost: 0.5}),
				{name: "puts without them", unit: perSecond, value: without},
				{name: "puts with them", unit: perSecond, value: with},
				measure{name: "with / without", unit: share, value: with / without}.withGoal(goal{AtLeast: 0.9}),
			}, err
		},
	}}
}

// steadyRate returns the median rate of puts by many callers.
func (h *target) steadyRate(ctx context.Context) (float64, error) {
	var rates []float64
	duration := h.o.duration()
	for range h.o.rounds {
		result, err := h.run(ctx, load.Put{Keys: h.hot, Value: h.o.value}, load.Options{
			Conns: h.o.conns, Streams: h.o.streams, Warmup: duration / 5, Duration: duration,
		})
		if err != nil {
			return 0, err
		}
		rates = append(rates, result.Rate())
	}
	return median(rates), nil
}

// watchBehind measures puts while a watcher reads the whole history.
func watchBehind(o options) *section {
	return &section{Name: "watch-behind", What: fmt.Sprintf("a watcher %d events behind", o.big), steps: []step{
		func(ctx context.Context, h *target) ([]measure, error) {
			if _, err := fillUp(ctx, h.o, h.server, load.Put{Keys: h.hot, Value: h.o.value}, h.keys.Count); err != nil {
				return nil, err
			}
			return nil, awaitIdle(ctx, h.server)
		},
		func(ctx context.Context, h *target) ([]measure, error) {
			put := load.Put{Keys: h.hot, Value: h.o.value}
			steady := load.Options{Conns: steadyConns, Streams: steadyStreams}
			duration := h.o.duration()
			alone := steady
			alone.Warmup, alone.Duration = duration/5, duration
			before, err := h.run(ctx, put, alone)
			if err != nil {
				return nil, err
			}
			head, err := load.Head(ctx, h.at(load.Options{}))
			if err != nil {
				return nil, err
			}

			var streams *load.Streams
			var took time.Duration
			during, err := h.runDuring(ctx, put, steady, func() (err error) {
				if err := wait(ctx, 200*time.Millisecond); err != nil { // wait for the puts to begin
					return err
				}
				began := time.Now()
				streams, err = load.Open(ctx, load.Watch{From: 2, Span: func(int) ([]byte, []byte) { return h.hot.Part(0, 1) }}, h.at(load.Options{}))
				for err == nil && streams.Received() < head-1 {
					took = time.Since(began)
					if took > 2*time.Minute {
						return fmt.Errorf("received %d of %d events after %v", streams.Received(), head-1, took)
					}
					err = wait(ctx, time.Millisecond)
				}
				return err
			})
			if streams != nil {
				defer streams.Close()
			}
			if err != nil {
				return nil, err
			}
			return []measure{
				{name: "puts before", unit: perSecond, value: before.Rate()},
				{name: "puts while it catches up", unit: perSecond, value: during.Rate()},
				measure{name: "while / before", unit: share, value: during.Rate() / before.Rate()}.withGoal(goal{AtLeast: 0.9}),
				durationMeasure("puts while it catches up, p99", during.Latency.Quantile(0.99)),
				durationMeasure("catching up", took),
				{name: "events meanwhile", unit: perSecond, value: float64(head-1) / took.Seconds()},
			}, awaitEvents(ctx, h.server, streams, 1, 1)
		},
	}}
}
