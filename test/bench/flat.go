package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

// flat compares the rates of a server with few keys and with a thousand times
// as many.
func flat(o options) *section {
	few, many := max(o.big/100, 1), 10*o.big
	var before pace
	return &section{Name: "flat", What: fmt.Sprintf("from %d keys to %d", few, many), alone: true, steps: []step{
		func(ctx context.Context, h *target) (measures []measure, err error) {
			before, measures, err = h.paceWith(ctx, few)
			return measures, err
		},
		func(ctx context.Context, h *target) ([]measure, error) {
			after, measures, err := h.paceWith(ctx, many)
			flatness := goal{AtLeast: 0.7}
			return append(measures,
				measure{name: "puts, with many / with few", unit: share, value: after.puts / before.puts}.withGoal(flatness),
				measure{name: "gets, with many / with few", unit: share, value: after.gets / before.gets}.withGoal(flatness),
				measure{name: "serializable gets, with many / with few", unit: share, value: after.locals / before.locals}.withGoal(flatness),
			), err
		},
	}}
}

// pace holds the rates of a server per second.
type pace struct{ puts, gets, locals float64 }

// paceWith stores count keys, and measures the rates with them.
func (h *target) paceWith(ctx context.Context, count uint64) (p pace, _ []measure, err error) {
	keys := load.Keys{Count: count, Bytes: 24}
	fill := load.Fill{Keys: keys, Value: h.o.value}
	// Each transaction has many puts: with more callers they would take seconds.
	filled, err := h.run(ctx, fill, load.Options{Conns: h.o.conns, Streams: 2, Requests: fill.Requests()})
	if err != nil {
		return p, nil, err
	}
	with := func(what string) string { return fmt.Sprintf("%s, %d keys", what, count) }
	measures, err := settledMemory(with("%s"))(ctx, h)
	if err != nil {
		return p, nil, err
	}
	measures = append(measures, measure{name: with("loaded"), unit: perSecond, value: filled.Rate() * float64(count) / float64(fill.Requests())})
	var seed uint64 // no run repeats the keys of another
	for _, kind := range []struct {
		name string
		load load.Load
		rate *float64
	}{
		{"puts", load.Put{Keys: keys, Value: h.o.value}, &p.puts},
		{"gets", load.Get{Keys: keys, Value: h.o.value}, &p.gets},
		{"serializable gets", load.Get{Keys: keys, Value: h.o.value, Serializable: true}, &p.locals},
	} {
		var rates, cpu []float64
		duration := h.o.duration()
		for range h.o.rounds {
			if err := awaitIdle(ctx, h.server); err != nil {
				return p, nil, err
			}
			if err := h.readData(); err != nil {
				return p, nil, err
			}
			seed++
			result, err := h.run(ctx, kind.load, load.Options{
				Conns: h.o.conns, Streams: h.o.streams, Seed: seed, Warmup: duration / 5, Duration: duration,
			})
			if err != nil {
				return p, nil, err
			}
			rates = append(rates, result.Rate())
			cpu = append(cpu, micros(result.PerRequest(result.ServerCPU)))
		}
		*kind.rate = median(rates)
		measures = append(measures,
			measure{name: with(kind.name), unit: perSecond, value: *kind.rate},
			measure{name: with("CPU for each of " + kind.name), unit: microseconds, value: median(cpu)})
	}
	return p, measures, nil
}

// readData reads all data, so that the system has them in its file cache.
func (s *server) readData() error {
	return filepath.WalkDir(s.data(), func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var file *os.File
			if file, err = os.Open(name); err == nil {
				defer file.Close()
				_, err = io.Copy(io.Discard, file)
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // deleted meanwhile
		}
		return err
	})
}
