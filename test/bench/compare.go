package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/cputime"
	"github.com/kvorum/kvorum/internal/testenv/load"
)

// comparison is a load that runs with both servers.
type comparison struct {
	name    string
	what    string
	load    load.Load
	conns   int
	streams int

	fill  load.Load // puts all keys, before the first round or before each
	keys  uint64    // their number; 0: the load begins with an empty store
	fresh bool      // run fill before each round, and use each key once

	members int  // of the cluster; 0: as in options
	spread  bool // distribute connections over all members instead of using the leader
	secure  bool // use TLS even without --tls
	v2      bool // use the version of etcd with the v2 API
	goal    *goal

	// measure runs a turn. Default: run the load.
	measure func(ctx context.Context, o options, s *server, l load.Options) (*load.Result, error)
}

func comparisons(o options) []comparison {
	keys := load.Keys{Count: o.keys}
	put := load.Put{Keys: keys, Value: o.value}
	get := load.Get{Keys: keys, Value: o.value}
	local := load.Get{Keys: keys, Value: o.value, Serializable: true}
	fill := load.Put{Keys: keys, Value: o.value, Order: load.Scattered}
	// Deleted keys must be put first, so use as many as the slower server can
	// delete in a turn.
	doomed := load.Keys{Count: max(uint64(20_000*o.seconds), 1)}

	many := func(c comparison) comparison { c.conns, c.streams = o.conns, o.streams; return c }
	one := func(c comparison) comparison { c.conns, c.streams = 1, 1; return c }
	filled := func(c comparison) comparison { c.fill, c.keys = fill, o.keys; return c }
	atLeast := func(x float64) *goal { return &goal{Of: ofRate, AtLeast: x} }
	return []comparison{
		many(comparison{name: "put", what: "put to a random key", load: put, goal: atLeast(5)}),
		one(comparison{name: "put-1", what: "put, one caller", load: put, goal: atLeast(1.8)}),
		many(filled(comparison{name: "get", what: "linearizable get", load: get, goal: atLeast(6)})),
		one(filled(comparison{name: "get-1", what: "linearizable get, one caller", load: get})),
		many(filled(comparison{name: "get-local", what: "serializable get", load: local, goal: atLeast(8)})),
		filled(comparison{name: "page", what: "page of 1000 keys with count", conns: 2, streams: 4, load: load.Page{Keys: keys, Value: o.value}}),
		many(filled(comparison{name: "txn", what: "compare and put", load: load.CompareAndPut{Keys: keys, Value: o.value}, goal: atLeast(5)})),
		many(filled(comparison{name: "mixed", what: "nine gets per put", load: load.Mix{{Load: get, Share: 9}, {Load: put, Share: 1}}, goal: atLeast(6)})),
		many(comparison{name: "delete", what: "delete of a key that exists", load: load.Delete{Keys: doomed},
			fill: load.Put{Keys: doomed, Value: o.value, Order: load.Scattered}, keys: doomed.Count, fresh: true}),
		many(comparison{name: "put-tls", what: "put over TLS", load: put, secure: true, goal: atLeast(3)}),
		many(filled(comparison{name: "get-tls", what: "linearizable get over TLS", load: get, secure: true, goal: atLeast(3)})),
		many(comparison{name: "put-3", what: "three members, put at the leader", load: put, members: 3, goal: atLeast(4)}),
		many(comparison{name: "put-3-spread", what: "three members, put at all of them", load: put, members: 3, spread: true, goal: atLeast(4)}),
		watchMany(o),
		watchLatency(o),
		grants(o),
		keepAlives(o),
		form(o, "v2-put", "put over HTTP", load.Form{}),
		form(o, "v2-get", "get over HTTP", load.Form{Get: true}),
	}
}

// turn holds the results of a load with one server: of one round, or the
// medians of all.
type turn struct {
	Rate      float64 `json:"rate"` // requests per second
	P50       float64 `json:"p50_micros"`
	P90       float64 `json:"p90_micros"`
	P99       float64 `json:"p99_micros"`
	P999      float64 `json:"p999_micros"`
	Max       float64 `json:"max_micros"`
	ServerCPU float64 `json:"server_cpu_micros"` // for a request
	ClientCPU float64 `json:"client_cpu_micros"` // for a request

	// Others is the share of all cores, 0 to 1, that other processes used.
	Others float64 `json:"others"`
}

func turnOf(r *load.Result) turn {
	return turn{
		Rate:      r.Rate(),
		P50:       micros(r.Latency.Quantile(0.50)),
		P90:       micros(r.Latency.Quantile(0.90)),
		P99:       micros(r.Latency.Quantile(0.99)),
		P999:      micros(r.Latency.Quantile(0.999)),
		Max:       micros(r.Latency.Max()),
		ServerCPU: micros(r.PerRequest(r.ServerCPU)),
		ClientCPU: micros(r.PerRequest(r.ClientCPU)),
	}
}

// medians returns the median of each figure, except Max, which is the maximum.
func medians(turns []turn) turn {
	of := func(figure func(turn) float64) float64 {
		values := make([]float64, len(turns))
		for i, t := range turns {
			values[i] = figure(t)
		}
		return median(values)
	}
	m := turn{
		Rate:      of(func(t turn) float64 { return t.Rate }),
		P50:       of(func(t turn) float64 { return t.P50 }),
		P90:       of(func(t turn) float64 { return t.P90 }),
		P99:       of(func(t turn) float64 { return t.P99 }),
		P999:      of(func(t turn) float64 { return t.P999 }),
		ServerCPU: of(func(t turn) float64 { return t.ServerCPU }),
		ClientCPU: of(func(t turn) float64 { return t.ClientCPU }),
		Others:    of(func(t turn) float64 { return t.Others }),
	}
	for _, t := range turns {
		m.Max = max(m.Max, t.Max)
	}
	return m
}

// row holds the results of a load for both servers, in the order of the
// report's names.
type row struct {
	Name    string    `json:"name"`
	What    string    `json:"what"`
	Conns   int       `json:"conns"`
	Streams int       `json:"streams"`
	Medians [2]turn   `json:"medians"`
	Rounds  [2][]turn `json:"rounds"`

	// Medians of the ratios of the first server to the second in each round.
	RateRatio float64 `json:"rate_ratio"`
	P99Ratio  float64 `json:"p99_ratio"`
	Goal      *goal   `json:"goal,omitempty"`

	Failed [2]string `json:"failed"` // empty: all responses were correct
}

// others returns the mean of turn.Others, for the server that had the largest.
func (r row) others() (largest float64) {
	for _, turns := range r.Rounds {
		var mean float64
		for _, t := range turns {
			mean += t.Others / float64(len(turns))
		}
		largest = max(largest, mean)
	}
	return largest
}

// compare runs a load with new clusters of both servers, several rounds in turn.
func compare(ctx context.Context, o options, c comparison, products [2]product, dir string) (row, error) {
	r := row{Name: c.name, What: c.what, Conns: c.conns, Streams: c.streams, Goal: c.goal}
	members := o.members
	if c.members > 0 {
		members = c.members
	}
	var servers [2]*server
	if c.v2 {
		products = o.withV2(products)
	}
	for i, p := range products {
		if !o.tls && !c.secure {
			p.secure = nil
		}
		s, err := newServer(ctx, p, dir, members)
		if err != nil {
			return r, err
		}
		defer s.remove()
		servers[i] = s
		if c.fill != nil && !c.fresh {
			if _, err := fillUp(ctx, o, s, c.fill, c.keys); err != nil {
				return r, fmt.Errorf("fill %s: %w", p.name, err)
			}
		}
	}

	for round := range o.rounds {
		for place := range servers {
			// The order alternates.
			i := (place + round) % 2
			if r.Failed[i] != "" {
				continue
			}
			if err := awaitIdle(ctx, servers[:]...); err != nil {
				return r, err
			}
			result, others, err := runTurn(ctx, o, c, servers[i], uint64(round))
			if ctx.Err() != nil {
				return r, context.Cause(ctx)
			}
			if err != nil {
				r.Failed[i] = err.Error()
				progress("%-15s %-7s %v", c.name, products[i].name, err)
				continue
			}
			t := turnOf(result)
			t.Others = others
			r.Rounds[i] = append(r.Rounds[i], t)
			progress("%-15s %-7s %8.0f/s  p50 %s  p99 %s  server %.1f µs  others %.0f%%", c.name, products[i].name, t.Rate, duration(t.P50), duration(t.P99), t.ServerCPU, 100*t.Others)
		}
	}

	var rates, tails []float64
	for i := range min(len(r.Rounds[0]), len(r.Rounds[1])) {
		a, b := r.Rounds[0][i], r.Rounds[1][i]
		rates = append(rates, a.Rate/b.Rate)
		if b.P99 > 0 {
			tails = append(tails, a.P99/b.P99)
		}
	}
	r.RateRatio, r.P99Ratio = median(rates), median(tails)
	r.Medians = [2]turn{medians(r.Rounds[0]), medians(r.Rounds[1])}
	return r, nil
}

// runTurn runs a load with one server, and also returns turn.Others.
func runTurn(ctx context.Context, o options, c comparison, s *server, round uint64) (*load.Result, float64, error) {
	how := load.Options{
		Conns:   c.conns,
		Streams: c.streams,
		Seed:    round,
	}
	if c.fresh {
		if _, err := fillUp(ctx, o, s, c.fill, c.keys); err != nil {
			return nil, 0, err
		}
		if err := awaitIdle(ctx, s); err != nil {
			return nil, 0, err
		}
		how.Requests = int64(c.keys)
	} else {
		how.Duration = o.duration()
		how.Warmup = how.Duration / 5
	}

	how.Meter = s.cpu
	if c.spread {
		how.Others = s.addresses()
	}
	measure := c.measure
	if measure == nil {
		measure = func(ctx context.Context, _ options, s *server, l load.Options) (*load.Result, error) {
			return s.run(ctx, c.load, l)
		}
	}
	var others othersMeter
	var result *load.Result
	err := others.during(func() (err error) {
		result, err = measure(ctx, o, s, how)
		return err
	})
	return result, others.share(), err
}

// fillUp puts all keys.
func fillUp(ctx context.Context, o options, s *server, fill load.Load, keys uint64) (*load.Result, error) {
	result, err := s.run(ctx, fill, load.Options{Conns: o.conns, Streams: o.streams, Requests: int64(keys)})
	if err == nil && result.Requests < int64(keys) {
		err = context.Cause(ctx)
	}
	return result, err
}

// measureFloor runs a load with the floor server, in a process of its own. It
// shows the cost of the client and of HTTP/2 without a store.
func measureFloor(ctx context.Context, o options) (turn, error) {
	self, err := os.Executable()
	if err != nil {
		return turn{}, err
	}
	process := exec.Command(self, floorCommand)
	process.Stderr = os.Stderr
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := process.StdoutPipe()
	if err != nil {
		return turn{}, err
	}
	if err := process.Start(); err != nil {
		return turn{}, err
	}
	defer process.Wait() // it was killed, so ignore the error
	defer process.Process.Kill()
	addr, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		return turn{}, fmt.Errorf("floor: %w", err)
	}
	var turns []turn
	for range o.rounds {
		result, err := load.Run(ctx, load.Put{Keys: load.Keys{Count: o.keys}, Value: o.value}, load.Options{
			Addr:     strings.TrimSpace(addr),
			Conns:    o.conns,
			Streams:  o.streams,
			Warmup:   100 * time.Millisecond,
			Duration: min(time.Second, time.Duration(o.seconds*float64(time.Second))),
			Meter:    func() (time.Duration, error) { return cputime.Of(process.Process.Pid) },
		})
		if err == nil {
			err = result.Err()
		}
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return turn{}, fmt.Errorf("floor: %w", err)
		}
		turns = append(turns, turnOf(result))
	}
	m := medians(turns)
	progress("%-15s %16.0f/s  p50 %s  client %.2f µs  responder %.2f µs", "floor", m.Rate, duration(m.P50), m.ClientCPU, m.ServerCPU)
	return m, nil
}
