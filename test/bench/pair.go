package main

import (
	"context"
	"fmt"
	"math"
	"sync"

	"golang.org/x/sync/errgroup"
)

// pairUses is the default of --uses with --pair.
const pairUses = "put:32,put:300,get:32,get:300,update:32,update:300,lock:32,lock:300,enqueue:32,enqueue:300,job:32,job:300,batch:1"

// runPaired runs each step with two versions at the same moment.
//
// A shared machine's speed varies by tens of percent within seconds, which hides a small difference between servers that take turns.
// Two clusters that run at the same moment are slowed equally, so the ratio of their CPU times stays. Each round of each step has
// new processes: the rounds are then independent samples, and the memory is that of one load.
func (s *section) runPaired(ctx context.Context, o options, dir string, products []product) error {
	s.Paired = true
	var others othersMeter
	defer func() { s.Others = others.share() }()
	for number := range s.steps {
		for round := range o.rounds {
			// Neither version is always the first to start.
			ordered := []product{products[round%2], products[1-round%2]}
			if err := s.runPair(ctx, o, dir, ordered, number, round, &others); err != nil {
				return err
			}
		}
	}
	return nil
}

// runPair runs one round of a step.
func (s *section) runPair(ctx context.Context, o options, dir string, products []product, number, round int, others *othersMeter) error {
	var ready sync.WaitGroup
	ready.Add(len(products))
	var measures [columns][]measure
	sides, ctx := errgroup.WithContext(ctx)
	for _, p := range products {
		sides.Go(func() error {
			arrive := sync.OnceFunc(ready.Done)
			defer arrive() // a failure must not block the other side
			h, err := s.start(ctx, o, dir, p)
			if err == nil {
				defer h.remove()
				h.round, h.awaitOther = round, func() { arrive(); ready.Wait() }
				measures[p.column], err = s.steps[number](ctx, h)
			}
			if err != nil {
				return fmt.Errorf("%s of %s: %w", s.Name, p.name, err)
			}
			return nil
		})
	}
	if err := others.during(sides.Wait); err != nil {
		return err
	}
	for _, p := range products {
		s.record(o, number, p, measures[p.column])
	}
	return nil
}

// pairedRatio returns the geometric mean of kvorum's value divided by the baseline's in each round, and its standard error. An
// arithmetic mean would exceed 1 for equal versions. With a single round, the error is NaN.
func (f figure) pairedRatio() (mean, standardError float64) {
	var logs []float64
	var sum, squares float64
	for round, value := range f.Rounds[kvorumColumn] {
		logs = append(logs, math.Log(value/f.Rounds[baselineColumn][round]))
		sum += logs[round]
	}
	n := float64(len(logs))
	for _, x := range logs {
		squares += (x - sum/n) * (x - sum/n)
	}
	mean = math.Exp(sum / n)
	return mean, mean * math.Sqrt(squares/(n-1)/n)
}

// pairedMarkdown returns the table of a section that runPaired has measured.
func (s *section) pairedMarkdown(name string) string {
	rows := table{{s.What, name, baselineName, name + " / " + baselineName, "standard error"}}
	for _, f := range s.Figures {
		mean, standardError := f.pairedRatio()
		rows = append(rows, []string{
			f.Name, f.show(kvorumColumn), f.show(baselineColumn), fmt.Sprintf("%.3f", mean), fmt.Sprintf("%.3f", standardError),
		})
	}
	return fmt.Sprintf("\nBoth versions ran at the same moment. Other processes used %.0f %% of the cores.\n\n%s", 100*s.Others, rows)
}
