package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/monitoring/histogram"
	"github.com/kvorum/kvorum/internal/testenv/cputime"
	"github.com/kvorum/kvorum/internal/testenv/load"
	"github.com/kvorum/kvorum/internal/testenv/port"
)

// point is a size at which the figures of a curve are measured.
type point struct {
	label   string
	members int // default 1
	run     step
}

// curve returns a section that measures the same figures of kvorum while something grows. Each
// point has a new cluster, without the history of the others.
func curve(name, what, grows, drawn string, points ...point) *section {
	s := &section{Name: name, What: what, Grows: grows, drawn: drawn, alone: true}
	for _, p := range points {
		s.points = append(s.points, p.label)
		s.steps = append(s.steps, func(ctx context.Context, h *target) ([]measure, error) {
			own, err := newServer(ctx, h.product, filepath.Dir(h.dir), max(p.members, 1))
			if err != nil {
				return nil, err
			}
			defer own.remove()
			return p.run(ctx, newTarget(h.o, own))
		})
	}
	return s
}

// counts returns a point for each number.
func counts(run func(context.Context, *target, int) ([]measure, error), numbers ...int) (all []point) {
	for _, n := range numbers {
		all = append(all, point{label: grouped(n), run: func(ctx context.Context, h *target) ([]measure, error) { return run(ctx, h, n) }})
	}
	return all
}

// lines returns the table of a curve: a line for each point.
func (s *section) lines() table {
	t := table{{s.Grows}}
	line, column := map[string]int{}, map[string]int{}
	for _, f := range s.Figures {
		if column[f.Name] == 0 {
			column[f.Name] = len(t[0])
			t[0] = append(t[0], f.Name)
		}
	}
	for _, f := range s.Figures {
		if line[f.At] == 0 {
			line[f.At] = len(t)
			row := make([]string, len(t[0]))
			row[0] = f.At
			t = append(t, row)
		}
		t[line[f.At]][column[f.Name]] = f.show(0)
	}
	return t
}

// panel returns the chart of a curve.
func (s *section) panel() panel {
	p := panel{title: s.Grows + ": " + s.drawn}
	for _, f := range s.Figures {
		if f.Name == s.drawn {
			p.bars = append(p.bars, bar{name: f.At, value: f.Values[0], text: f.show(0)})
		}
	}
	return p
}

// grouped writes a number with commas between thousands.
func grouped(n int) string {
	text := strconv.Itoa(n)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// turns runs a load in several rounds and returns the medians.
func (h *target) turns(ctx context.Context, l load.Load, how load.Options) (turn, error) {
	how.Duration = h.o.duration()
	how.Warmup = how.Duration / 5
	var all []turn
	for range h.o.rounds {
		if err := awaitIdle(ctx, h.server); err != nil {
			return turn{}, err
		}
		result, err := h.run(ctx, l, how)
		if err != nil {
			return turn{}, err
		}
		all = append(all, turnOf(result))
	}
	return medians(all), nil
}

// many is the load of many callers.
func (o options) many() load.Options { return load.Options{Conns: o.conns, Streams: o.streams} }

// moreKeys measures a member with more and more keys.
func moreKeys(o options) *section {
	most := int(o.big)
	return curve("scale-keys", "More keys", "keys", "memory", counts(func(ctx context.Context, h *target, count int) ([]measure, error) {
		keys := load.Keys{Count: uint64(count), Bytes: 24}
		fill := load.Fill{Keys: keys, Value: h.o.value}
		if _, err := h.run(ctx, fill, load.Options{Conns: h.o.conns, Streams: 2, Requests: fill.Requests()}); err != nil {
			return nil, err
		}
		resident, err := h.steadyMemory(ctx)
		if err != nil {
			return nil, err
		}
		puts, err := h.turns(ctx, load.Put{Keys: keys, Value: h.o.value}, h.o.many())
		if err != nil {
			return nil, err
		}
		gets, err := h.turns(ctx, load.Get{Keys: keys, Value: h.o.value}, h.o.many())
		if err != nil {
			return nil, err
		}
		disk, err := h.disk()
		if err != nil {
			return nil, err
		}
		h.keys = keys
		_, start, _, err := h.restart(ctx, syscall.SIGTERM, func() error { return nil })
		return []measure{
			{name: "memory", unit: byteCount, value: float64(resident)},
			{name: "disk", unit: byteCount, value: float64(disk)},
			{name: "puts", unit: perSecond, value: puts.Rate},
			{name: "CPU for a put", unit: microseconds, value: puts.ServerCPU},
			{name: "gets", unit: perSecond, value: gets.Rate},
			{name: "CPU for a get", unit: microseconds, value: gets.ServerCPU},
			{name: "start", unit: microseconds, value: start},
		}, err
	}, max(most/100, 1), max(most/10, 1), most)...)
}

// largerValues measures puts of larger and larger values.
func largerValues() *section {
	var points []point
	for _, v := range []struct {
		label string
		size  int
	}{{"100 B", 100}, {"1 KiB", 1 << 10}, {"10 KiB", 10 << 10}, {"100 KiB", 100 << 10}, {"1 MiB", 1 << 20}} {
		points = append(points, point{label: v.label, run: func(ctx context.Context, h *target) ([]measure, error) {
			puts, err := h.turns(ctx, load.Put{Keys: load.Keys{Count: 1000}, Value: v.size}, load.Options{Conns: 8, Streams: 4})
			return []measure{
				{name: "puts", unit: perSecond, value: puts.Rate},
				{name: "written per second", unit: byteCount, value: puts.Rate * float64(v.size)},
				{name: "p50", unit: microseconds, value: puts.P50},
				{name: "p99", unit: microseconds, value: puts.P99},
				{name: "CPU for a put", unit: microseconds, value: puts.ServerCPU},
			}, err
		}})
	}
	return curve("scale-values", "Larger values, put by 32 callers", "value", "puts", points...)
}

// moreWatchers measures a member with more and more watchers that receive nothing.
func moreWatchers(o options) *section {
	conns := min(100, o.clients)
	what := fmt.Sprintf("More idle watchers, on %d connections", conns)
	return curve("scale-watchers", what, "watchers", "memory", counts(func(ctx context.Context, h *target, count int) ([]measure, error) {
		if each := count / conns; each > 0 {
			streams, err := h.openIdle(ctx, conns, each)
			if err != nil {
				return nil, err
			}
			defer streams.Close()
		}
		resident, err := h.steadyMemory(ctx)
		if err != nil {
			return nil, err
		}
		puts, err := h.turns(ctx, load.Put{Keys: h.hot, Value: h.o.value}, h.o.many())
		return []measure{
			{name: "memory", unit: byteCount, value: float64(resident)},
			{name: "puts", unit: perSecond, value: puts.Rate},
			{name: "CPU for a put", unit: microseconds, value: puts.ServerCPU},
		}, err
	}, 0, o.clients/100, o.clients/10, o.clients, 10*o.clients)...)
}

// hotKey measures events with more and more watchers of a key that is put as fast as possible.
func hotKey() *section {
	return curve("scale-events", "More watchers of one key that 16 callers change", "watchers", "events", counts(func(ctx context.Context, h *target, count int) ([]measure, error) {
		conns := min(count, 10)
		key := single.Key(0)
		duration := h.o.duration()
		result, err := measureEvents(ctx, h.server,
			load.Watch{Watchers: count / conns, Span: func(int) ([]byte, []byte) { return key, nil }},
			load.Options{Conns: conns, Warmup: duration / 5, Duration: duration},
			load.Put{Keys: single, Value: h.o.value}, load.Options{Streams: 16}, int64(count))
		if err != nil {
			return nil, err
		}
		return []measure{
			{name: "puts", unit: perSecond, value: result.Rate() / float64(count)},
			{name: "events", unit: perSecond, value: result.Rate()},
			{name: "CPU for a put and its events", unit: microseconds, value: micros(result.PerRequest(result.ServerCPU * time.Duration(count)))},
		}, nil
	}, 1, 10, 100, 1000)...)
}

// moreConnections measures a member with more and more clients that put as much in total.
func moreConnections(o options) *section {
	const rate = 10_000
	what := fmt.Sprintf("More connections, with %s puts per second in total", grouped(rate))
	return curve("scale-conns", what, "connections", "memory", counts(func(ctx context.Context, h *target, count int) ([]measure, error) {
		release, err := load.Hold(ctx, load.Put{Keys: h.hot, Value: h.o.value}, h.at(load.Options{Conns: count}))
		if err != nil {
			return nil, err
		}
		resident, err := h.steadyMemory(ctx)
		release()
		if err != nil {
			return nil, err
		}
		puts, err := h.turns(ctx, load.Put{Keys: h.hot, Value: h.o.value}, load.Options{Conns: count, Streams: max(1000/count, 1), Rate: rate})
		return []measure{
			{name: "memory", unit: byteCount, value: float64(resident)},
			{name: "CPU for a put", unit: microseconds, value: puts.ServerCPU},
			{name: "p50", unit: microseconds, value: puts.P50},
			{name: "p99", unit: microseconds, value: puts.P99},
		}, err
	}, max(o.clients/10_000, 1), max(o.clients/100, 1), max(o.clients/10, 1))...)
}

// moreMembers measures what a put costs all members together. They share one machine, so their
// speed would say nothing about members on several.
func moreMembers() *section {
	const rate = 1000
	points := counts(func(ctx context.Context, h *target, count int) ([]measure, error) {
		var sent, leading []float64
		put := load.Put{Keys: h.hot, Value: h.o.value}
		steady, err := h.turns(ctx, put, load.Options{
			Conns: 8, Streams: 16, Rate: rate,
			Meter: func() (time.Duration, error) {
				all, err := h.cpu()
				if err != nil {
					return 0, err
				}
				own, err := cputime.Of(h.process.Process.Pid)
				if err != nil {
					return 0, err
				}
				bytes := 0.0
				for _, s := range append(slices.Clone(h.others), h.server) {
					n, err := s.metric(ctx, "etcd_network_peer_sent_bytes_total")
					if err != nil {
						return 0, err
					}
					bytes += n
				}
				leading, sent = append(leading, micros(own)), append(sent, bytes)
				return all, nil
			},
		})
		if err != nil {
			return nil, err
		}
		busy, err := h.turns(ctx, put, h.o.many())
		puts := rate * h.o.duration().Seconds()
		return []measure{
			{name: "CPU for a put", unit: microseconds, value: steady.ServerCPU},
			{name: "of it the leader's", unit: microseconds, value: median(differences(leading)) / puts},
			{name: "bytes between members for a put", unit: number, value: median(differences(sent)) / puts},
			{name: "p50", unit: microseconds, value: steady.P50},
			{name: "CPU for a put at full load", unit: microseconds, value: busy.ServerCPU},
		}, err
	}, 1, 3, 5, 7)
	for i, members := range []int{1, 3, 5, 7} {
		points[i].members = members
	}
	what := fmt.Sprintf("More members on one machine, with %s puts per second", grouped(rate))
	return curve("scale-members", what, "members", "CPU for a put", points...)
}

// differences returns the difference between the two values of each pair.
func differences(pairs []float64) (all []float64) {
	for i := 1; i < len(pairs); i += 2 {
		all = append(all, pairs[i]-pairs[i-1])
	}
	return all
}

// metric returns the sum of all series of a metric.
func (s *server) metric(ctx context.Context, name string) (sum float64, err error) {
	text, err := s.get(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, name); ok && strings.ContainsAny(rest[:1], " {") {
			value, err := strconv.ParseFloat(strings.TrimSpace(rest[strings.LastIndexByte(rest, ' '):]), 64)
			if err != nil {
				return 0, fmt.Errorf("metric %s: %w", name, err)
			}
			sum += value
		}
	}
	return sum, nil
}

// startProxy starts a proxy of kvorum for the endpoints.
func startProxy(ctx context.Context, p product, dir string, endpoints ...string) (*server, error) {
	own, err := os.MkdirTemp(dir, "proxy-")
	if err != nil {
		return nil, err
	}
	p.name, p.secure = "proxy", nil
	s := &server{product: p, dir: own}
	if s.client, err = port.Find(); err == nil {
		// A proxy behind proxies must not find the members by itself.
		err = s.launch([]string{p.binary, "proxy", "--endpoints", strings.Join(endpoints, ","), "--listen-addr", s.client, "--endpoints-auto-sync-interval", "0"})
	}
	if err == nil {
		err = s.healthy(ctx)
	}
	if err != nil {
		s.remove()
		return nil, err
	}
	return s, nil
}

// proxies measures how fast all watchers of a key receive an event, and what the member does for
// it, with more and more proxies between them.
func proxies(o options) *section {
	conns := max(o.clients/10, 1)
	each := max(o.clients/conns, 1)
	const rate = 2 // puts per second
	what := fmt.Sprintf("%s watchers of one key on %s connections, with %d puts per second", grouped(conns*each), grouped(conns), rate)
	through := func(ctx context.Context, h *target, layers ...int) ([]measure, error) {
		front := []string{h.client}
		var started []*server
		defer func() {
			for _, s := range started {
				s.remove()
			}
		}()
		for _, count := range layers {
			behind := front
			front = nil
			for i := range count {
				s, err := startProxy(ctx, h.product, filepath.Dir(h.dir), behind[i%len(behind)])
				if err != nil {
					return nil, err
				}
				started, front = append(started, s), append(front, s.client)
			}
		}

		var member, between []float64 // CPU time before and after
		key := single.Key(0)
		watch := load.Watch{Watchers: each, Timed: true, Span: func(int) ([]byte, []byte) { return key, nil }}
		streams, err := load.Open(ctx, watch, load.Options{
			Addr: front[0], Others: front[1:], Conns: conns,
			Meter: func() (time.Duration, error) {
				own, err := h.cpu()
				if err != nil {
					return 0, err
				}
				var sum time.Duration
				for _, s := range started {
					used, err := s.cpu()
					if err != nil {
						return 0, err
					}
					sum += used
				}
				member, between = append(member, micros(own)), append(between, micros(sum))
				return own + sum, nil
			},
		})
		if err != nil {
			return nil, err
		}
		defer streams.Close()
		watched, err := h.metric(ctx, "etcd_debugging_mvcc_watcher_total")
		if err != nil {
			return nil, err
		}
		before, err := load.Head(ctx, h.at(load.Options{}))
		if err != nil {
			return nil, err
		}
		duration := max(10*time.Second, h.o.duration())
		if _, err := h.runDuring(ctx, load.Put{Keys: single, Value: h.o.value, Timed: true}, load.Options{Rate: rate}, func() error {
			if err := wait(ctx, 2*time.Second); err != nil {
				return err
			}
			return streams.Measure(ctx, duration)
		}); err != nil {
			return nil, err
		}
		if err := awaitEvents(ctx, h.server, streams, before, int64(conns*each)); err != nil {
			return nil, err
		}
		result := streams.Close()
		return []measure{
			{name: "watchers that the member sees", unit: number, value: watched},
			{name: "half have an event after", unit: microseconds, value: micros(result.Latency.Quantile(0.5))},
			{name: "all after", unit: microseconds, value: micros(result.Latency.Max())},
			{name: "cores of the member", unit: share, value: median(differences(member)) / micros(duration)},
			{name: "of the proxies", unit: share, value: median(differences(between)) / micros(duration)},
		}, result.Err()
	}
	return curve("scale-proxies", what, "proxies", "cores of the member",
		point{label: "none", run: func(ctx context.Context, h *target) ([]measure, error) { return through(ctx, h) }},
		point{label: "4", run: func(ctx context.Context, h *target) ([]measure, error) { return through(ctx, h, 4) }},
		point{label: "8 behind 2", run: func(ctx context.Context, h *target) ([]measure, error) { return through(ctx, h, 2, 8) }},
	)
}

// startLearner adds a member without a vote to the cluster, starts it, and also returns its ID.
func (s *server) startLearner(ctx context.Context) (l *server, id uint64, err error) {
	if l, err = newMember(s.product, filepath.Dir(s.dir)); err != nil {
		return nil, 0, err
	}
	l.flags = append(slices.Clone(l.flags), "--initial-cluster-state", "existing")
	l.initial = initialCluster(append(s.all(), l))
	client, err := s.dial(ctx)
	if err != nil {
		return nil, 0, err
	}
	defer client.Close()
	ready, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	// A member is added only when the others have been connected for some seconds.
	err = s.poll(ready, 500*time.Millisecond, func() error {
		added, err := client.MemberAddAsLearner(ready, []string{l.peerURL(l.peer)})
		if err == nil {
			id = added.Member.ID
		}
		return err
	})
	if err != nil {
		return nil, 0, fmt.Errorf("add a learner: %w", err)
	}
	return l, id, l.start()
}

// addLearner starts a learner, and waits until it answers a get.
func (s *server) addLearner(ctx context.Context, get load.Get) (*server, error) {
	l, _, err := s.startLearner(ctx)
	if err != nil {
		return nil, err
	}
	ready, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	err = l.poll(ready, 10*time.Millisecond, func() error {
		_, err := l.run(ready, get, load.Options{Requests: 1})
		return err
	})
	if err != nil {
		l.remove()
		return nil, err
	}
	return l, nil
}

// readReplica measures serializable gets at the leader of three members, and at a learner.
func readReplica() *section {
	const getRate, putRate = 5000, 200
	what := fmt.Sprintf("%s serializable gets per second, and %s puts at the leader of three members", grouped(getRate), grouped(putRate))
	readFrom := func(ctx context.Context, h *target, learners int) ([]measure, error) {
		if _, err := fillUp(ctx, h.o, h.server, load.Put{Keys: h.hot, Value: h.o.value, Order: load.InTurn}, h.hot.Count); err != nil {
			return nil, err
		}
		reader := h.server
		if learners > 0 {
			learner, err := h.addLearner(ctx, load.Get{Keys: h.hot, Value: h.o.value, Serializable: true})
			if err != nil {
				return nil, err
			}
			defer learner.remove()
			reader = learner
		}
		if err := awaitIdle(ctx, h.server, reader); err != nil {
			return nil, err
		}

		var gets *load.Result
		var late histogram.Histogram
		duration := h.o.duration()
		puts, err := h.runDuring(ctx, load.Put{Keys: h.hot, Value: h.o.value}, load.Options{Streams: 64, Rate: putRate}, func() (err error) {
			gets, err = reader.run(ctx, load.Get{Keys: h.hot, Value: h.o.value, Serializable: true}, load.Options{
				Conns: 8, Streams: 64, Rate: getRate, Warmup: duration / 5, Duration: duration,
				Meter: func() (time.Duration, error) { return cputime.Of(h.process.Process.Pid) },
			})
			if err == nil {
				late, err = delay(ctx, h.server, reader)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		return []measure{
			{name: "cores of the leader", unit: share, value: gets.ServerCPU.Seconds() / gets.Elapsed.Seconds()},
			{name: "get, p50", unit: microseconds, value: micros(gets.Latency.Quantile(0.5))},
			{name: "get, p99", unit: microseconds, value: micros(gets.Latency.Quantile(0.99))},
			{name: "put, p99", unit: microseconds, value: micros(puts.Latency.Quantile(0.99))},
			{name: "a put can be read after, p99", unit: microseconds, value: micros(late.Quantile(0.99))},
		}, nil
	}
	return curve("scale-learner", what, "gets at", "cores of the leader",
		point{label: "the leader", members: 3, run: func(ctx context.Context, h *target) ([]measure, error) { return readFrom(ctx, h, 0) }},
		point{label: "a learner", members: 3, run: func(ctx context.Context, h *target) ([]measure, error) { return readFrom(ctx, h, 1) }},
	)
}

// delay measures how long after its acknowledgement by one server a put can be read from another one.
func delay(ctx context.Context, from, at *server) (h histogram.Histogram, err error) {
	writer, err := from.dial(ctx)
	if err != nil {
		return h, err
	}
	defer writer.Close()
	reader, err := at.dial(ctx)
	if err != nil {
		return h, err
	}
	defer reader.Close()
	const samples = 300
	for range samples {
		put, err := writer.Put(ctx, "late", "")
		if err != nil {
			return h, err
		}
		for began := time.Now(); ; {
			get, err := reader.Get(ctx, "late", clientv3.WithSerializable())
			if err != nil {
				return h, err
			}
			if len(get.Kvs) > 0 && get.Kvs[0].ModRevision >= put.Header.Revision {
				h.Add(time.Since(began))
				break
			}
		}
	}
	return h, nil
}
