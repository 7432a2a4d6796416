package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// A section runs several steps with both servers, or with one, and prints
// figures of each.
type section struct {
	Name    string   `json:"name"`
	What    string   `json:"what"`
	Figures []figure `json:"figures"`

	// Others is the share of all cores that other processes used during the steps, for the server that had the largest.
	Others float64 `json:"others"`

	Paired bool `json:"paired,omitempty"` // kvorum and the baseline ran at the same moment

	steps   []step
	v2      bool // use the version of etcd with the v2 API
	alone   bool // do not run etcd
	cluster bool // start as many members as in options
	members int  // start this many; 0: one

	in       string     // its group for --only; default: by its name
	mutual   bool       // use mTLS for clients and members, even without --tls
	repeated bool       // run each step once in each round, and report medians
	apart    bool       // only one server runs at a time, with a new cluster in each round
	wrappers [][]string // as in product

	zooKeeper bool // run ZooKeeper wherever etcd runs
	jetStream bool // run NATS JetStream, with and without a sync of each write

	titles [columns]string // the names of the other stores, with their versions; set by start

	// build runs once with each product, before its servers start. It may be nil.
	build func(context.Context, options, product) error

	// prepare runs once with each server, before the steps. It may be nil.
	prepare func(context.Context, *target) error

	// Of a curve only.
	Grows  string   `json:"grows,omitempty"`
	points []string // the size in each step
	drawn  string   // the name of the figure in its chart
}

// step runs with one server.
type step func(context.Context, *target) ([]measure, error)

// The columns of a figure, one for each server.
const (
	kvorumColumn = iota
	etcdColumn
	baselineColumn
	zooKeeperColumn
	syncedJetStreamColumn
	defaultJetStreamColumn
	columns
)

// otherStores are the columns that only applications have.
var otherStores = []int{zooKeeperColumn, syncedJetStreamColumn, defaultJetStreamColumn}

const baselineName = "baseline"

// figure is a measure of all servers.
type figure struct {
	Name   string           `json:"name"`
	At     string           `json:"at,omitempty"` // the point of a curve
	Unit   unit             `json:"unit"`
	Values [columns]float64 `json:"values"`
	Goal   *goal            `json:"goal,omitempty"`

	Rounds [columns][]float64 `json:"rounds"` // what Values summarize

	step   int
	unlike bool // as in measure
}

type unit string

const (
	perSecond    unit = "per second"
	microseconds unit = "microseconds"
	byteCount    unit = "bytes"
	share        unit = "share"
	number       unit = "number"
	requestBytes unit = "bytes per request"
	failures     unit = "failures" // of all rounds together
)

// add records the value of a round with a server.
func (f *figure) add(i int, value float64) {
	f.Rounds[i] = append(f.Rounds[i], value)
	if f.Unit == failures {
		f.Values[i] += value
	} else {
		f.Values[i] = median(f.Rounds[i])
	}
}

func (m measure) show() string {
	f := figure{Unit: m.unit}
	f.add(0, m.value)
	return f.show(0)
}

func (f figure) show(i int) string {
	if f.Unit == failures && f.Rounds[i] != nil {
		return rate(f.Values[i]) // 0 is a result
	}
	return f.Unit.show(f.Values[i])
}

// extremes returns the smallest and the largest of a server's rounds, or "" if there is only one.
func (f figure) extremes(i int) string {
	if len(f.Rounds[i]) < 2 || f.Unit == failures {
		return ""
	}
	return fmt.Sprintf(" (%s to %s)", f.Unit.show(slices.Min(f.Rounds[i])), f.Unit.show(slices.Max(f.Rounds[i])))
}

func (u unit) show(value float64) string {
	if value == 0 {
		return "–" // no result
	}
	switch u {
	case perSecond:
		return rate(value) + "/s"
	case number, failures:
		return rate(value)
	case requestBytes:
		return rate(value) + " B"
	case byteCount:
		return size(value)
	case share:
		return ratio(value)
	}
	return duration(value)
}

// quotient returns kvorum's value divided by that in a column, or 0 if there is none.
func (f figure) quotient(column int) float64 {
	if f.Values[column] == 0 || f.unlike {
		return 0
	}
	return f.Values[kvorumColumn] / f.Values[column]
}

func (f figure) verdict() string {
	if f.Goal == nil || f.Values[0] == 0 && f.Goal.Of == ofKvorum {
		return ""
	}
	if f.Goal.Of == ofKvorum {
		return f.Goal.verdict(f.Values[0], f.Unit.show)
	}
	return f.Goal.verdict(f.quotient(etcdColumn), ratio)
}

// measure is a figure of one server.
type measure struct {
	name  string
	unit  unit
	value float64
	goal  *goal

	unlike bool // the values are not comparable, such as those under different loads, and have no ratio
}

func durationMeasure(name string, d time.Duration) measure {
	return measure{name: name, unit: microseconds, value: micros(d)}
}

// withGoal returns the measure with a goal.
func (m measure) withGoal(g goal) measure {
	m.goal = &g
	return m
}

// compare runs each step with all servers in turn, so that their measurements
// are only seconds apart. After an error, the section contains the figures
// until then. baseline may be nil.
func (s *section) compare(ctx context.Context, o options, products [2]product, baseline *product, dir string) (err error) {
	if s.v2 {
		products = o.withV2(products)
	}
	chosen := []product{products[kvorumColumn]}
	if baseline != nil && s.Grows == "" && !s.v2 {
		chosen = append(chosen, *baseline)
	}
	if !s.alone && !o.alone {
		chosen = append(chosen, products[etcdColumn])
		if s.zooKeeper && o.zooKeeper != "" {
			chosen = append(chosen, product{name: zooKeeperName, column: zooKeeperColumn, binary: o.zooKeeper})
		}
	}
	if s.jetStream && !o.alone {
		nats, err := buildNATS(ctx, o)
		if err != nil {
			return err
		}
		chosen = append(chosen, product{name: "synced JetStream", column: syncedJetStreamColumn, binary: nats},
			product{name: "default JetStream", column: defaultJetStreamColumn, binary: nats})
	}
	for _, p := range chosen {
		if s.build != nil {
			if err := s.build(ctx, o, p); err != nil {
				return err
			}
		}
	}
	if o.pair {
		return s.runPaired(ctx, o, dir, chosen)
	}
	rounds := 1
	if s.repeated {
		rounds = o.rounds
	}
	if !s.apart {
		return s.run(ctx, o, dir, chosen, rounds)
	}
	// A machine's speed drifts within minutes, so the servers alternate, although each round then needs a new cluster.
	for round := 0; round < rounds && err == nil; round++ {
		for place := range chosen {
			err = errors.Join(err, s.run(ctx, o, dir, []product{chosen[(place+round)%len(chosen)]}, 1))
		}
	}
	return err
}

// run starts the products, and runs each step for a number of rounds.
func (s *section) run(ctx context.Context, o options, dir string, products []product, rounds int) error {
	var targets []*target
	var servers []*server
	for _, p := range products {
		h, err := s.start(ctx, o, dir, p)
		if err != nil {
			return err
		}
		defer h.server.remove()
		targets, servers = append(targets, h), append(servers, h.server)
	}
	others := make([]othersMeter, len(targets))
	defer func() {
		for _, m := range others {
			s.Others = max(s.Others, m.share())
		}
	}()
	for number, step := range s.steps {
		for round := range rounds {
			for place := range targets {
				i := (place + number + round) % len(targets)
				if err := awaitIdle(ctx, servers...); err != nil {
					return err
				}
				targets[i].round = round
				var measures []measure
				err := others[i].during(func() (err error) {
					measures, err = step(ctx, targets[i])
					return err
				})
				if err != nil {
					return fmt.Errorf("%s of %s: %w", s.Name, targets[i].name, err)
				}
				s.record(o, number, targets[i].product, measures)
			}
		}
	}
	return nil
}

// start starts and prepares a cluster of a product. The caller must remove it.
func (s *section) start(ctx context.Context, o options, dir string, p product) (*target, error) {
	p.mutual, p.wrappers = s.mutual, s.wrappers
	if o.trace != "" && !p.isEtcd() {
		p.flags = append(slices.Clone(p.flags), "--enable-pprof")
	}
	if !o.tls && !s.mutual {
		p.secure = nil
	}
	members := max(1, s.members)
	if s.cluster {
		members = o.members
	}
	own, err := newServer(ctx, p, dir, members)
	if err != nil {
		return nil, err
	}
	s.titles[p.column] = p.name + " " + own.version
	h := newTarget(o, own)
	if s.prepare != nil {
		if err := s.prepare(ctx, h); err != nil {
			own.remove()
			return nil, fmt.Errorf("prepare %s: %w", p.name, err)
		}
	}
	return h, nil
}

// record adds the measures of one round of a step with a product.
func (s *section) record(o options, step int, p product, measures []measure) {
	for _, m := range measures {
		if (s.alone || o.alone) && m.goal != nil && m.goal.Of != ofKvorum {
			m.goal = nil // it compares both
		}
		f := s.figure(step, m)
		f.add(p.column, m.value)
		progress("%-15s %-7s %s %s: %s", s.Name, p.name, f.At, f.Name, m.show())
	}
}

// figure returns the figure of a step's measure, and adds it if it is new.
func (s *section) figure(step int, m measure) *figure {
	at := slices.IndexFunc(s.Figures, func(f figure) bool { return f.step == step && f.Name == m.name })
	if at < 0 {
		at = len(s.Figures)
		s.Figures = append(s.Figures, figure{Name: m.name, Unit: m.unit, Goal: m.goal, step: step})
		if s.Grows != "" {
			s.Figures[at].At = s.points[step]
		}
	}
	f := &s.Figures[at]
	f.unlike = f.unlike || m.unlike
	return f
}
