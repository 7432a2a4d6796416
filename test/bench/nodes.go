package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/kvorum/kvorum/test/bench/internal/kube"
)

// nodesTail is the p99 latency that is still good enough.
const nodesTail = 100 * time.Millisecond

// The values of --objects and --kubernetes.
const encrypted, compressible = "encrypted", "compressible"

var kubernetesMinors = map[string]int{"1.37": 37, "1.38": 38}

// kubernetesSections returns two loads. nodes searches for the largest Kubernetes cluster that each server keeps up
// with. stalls measures the slowest writes of each version of kvorum at the same number of nodes: the limit of the
// baseline if nodes has found one before, and otherwise --nodes.
func kubernetesSections(o options) (nodes, stalls *section) {
	members := "one member"
	if o.members > 1 {
		members = fmt.Sprintf("%d members", o.members)
	}
	what := fmt.Sprintf("%s, Kubernetes %s, %s objects, steps of %g s", members, o.kubernetes, o.objects, o.stepDuration().Seconds())
	held := o.nodes
	search := func(ctx context.Context, h *target) ([]measure, error) {
		limit, measures, err := searchNodes(ctx, h)
		if err == nil && h.column == baselineColumn {
			held = limit
		}
		return measures, err
	}
	hold := func(ctx context.Context, h *target) ([]measure, error) {
		// With a limit this high, a step runs to its end.
		measures, overload, err := h.serveNodes(ctx, held, steadyTimeout)
		return append([]measure{{name: "nodes", unit: number, value: float64(held), unlike: true}}, measures...), cmp.Or(err, overload)
	}
	return &section{Name: "nodes", What: what, cluster: true, mutual: true, apart: true, steps: []step{search}},
		&section{Name: "stalls", What: what, in: kubernetesGroup, cluster: true, mutual: true, alone: true, apart: true, repeated: true, steps: []step{hold}}
}

func (o options) stepDuration() time.Duration { return max(o.step, o.duration()) }

func searchNodes(ctx context.Context, h *target) (limit int, _ []measure, _ error) {
	nodes := h.o.nodes
	if h.column == etcdColumn {
		nodes = cmp.Or(h.o.etcdNodes, nodes)
	}
	var found bounds
	var best []measure
	for began := time.Now(); nodes > 0; nodes = found.next() {
		if h.o.searchTime > 0 && found.passed > 0 && time.Since(began)+h.o.stepDuration() > h.o.searchTime {
			break
		}
		measures, overload, err := h.serveNodes(ctx, nodes, nodesTail)
		if err != nil {
			return 0, nil, fmt.Errorf("%d nodes: %w", nodes, err)
		}
		if overload == nil {
			found.passed, best = nodes, measures
		} else {
			found.failed = nodes
		}
	}
	if found.passed == 0 {
		return 0, nil, fmt.Errorf("even %d nodes are too many", found.failed)
	}
	name := fmt.Sprintf("simulated Kubernetes nodes with %d pods each", kube.PodsPerNode)
	// Without a failed step, the result is only a lower bound.
	largest := measure{name: name, unit: number, value: float64(found.passed), unlike: found.failed == 0}
	for i := range best {
		best[i].unlike = true // each server is at its own limit
	}
	return found.passed, append([]measure{
		largest.withGoal(goal{Of: ofBoth, AtLeast: 8}),
		{name: "nodes in the smallest step that failed", unit: number, value: float64(found.failed), unlike: true},
	}, best...), nil
}

// serveNodes runs one step. overload is why the server did not keep up, or nil.
func (h *target) serveNodes(ctx context.Context, nodes int, limit time.Duration) (_ []measure, overload, err error) {
	model := kube.Model{Minor: kubernetesMinors[h.o.kubernetes], Encrypted: h.o.objects == encrypted}
	c, err := kube.Connect(append(h.addresses(), h.client), h.trust(), model)
	if err != nil {
		return nil, nil, err
	}
	defer c.Close()

	// The previous step may have left a backlog, or an election.
	for attempt := range 3 {
		if attempt > 0 {
			progress("%-15s %-7s retrying after: %v", "nodes", h.name, err)
		}
		if err = errors.Join(awaitIdle(ctx, h.server), c.Resize(ctx, nodes)); err == nil || ctx.Err() != nil {
			break
		}
	}
	if err = errors.Join(err, awaitIdle(ctx, h.server)); err != nil {
		return nil, nil, err
	}
	progress("%-15s %-7s %d nodes are stored", "nodes", h.name, nodes)

	var r *kube.Result
	var used time.Duration
	var others othersMeter
	err = h.traced(ctx, fmt.Sprint(nodes, "-nodes"), func(wrote func(time.Duration)) error {
		return others.during(func() (err error) {
			c.OnWrite = wrote
			before, errBefore := h.cpu()
			r, err = c.Run(ctx, h.o.stepDuration(), limit)
			after, errAfter := h.cpu()
			used = after - before
			return errors.Join(err, errBefore, errAfter)
		})
	})
	memory, errMemory := h.memberMemory()
	if err := errors.Join(err, errMemory); err != nil {
		return nil, nil, err
	}
	writes := float64(r.Writes.Count())
	verdict := "passed"
	if r.Overload != nil {
		verdict = "failed: " + r.Overload.Error()
	}
	progress("%-15s %-7s %d nodes for %.0f s, %.0f writes per second, p50 %v, p99 %v, longest %v, %.2f cores, others %.0f%%: %s",
		"nodes", h.name, nodes, r.Elapsed.Seconds(), writes/r.Elapsed.Seconds(), r.Writes.Quantile(0.5), r.Writes.Quantile(0.99),
		r.Writes.Max(), used.Seconds()/r.Elapsed.Seconds(), 100*others.share(), verdict)
	measures := []measure{
		{name: "writes", unit: perSecond, value: writes / r.Elapsed.Seconds()},
		durationMeasure("write, p50 latency", r.Writes.Quantile(0.5)),
		durationMeasure("write, p99 latency", r.Writes.Quantile(0.99)),
		durationMeasure("write, p99.9 latency", r.Writes.Quantile(0.999)),
		durationMeasure("longest stall of a write", r.Writes.Max()),
		durationMeasure("get, p99 latency", r.Gets.Quantile(0.99)),
		durationMeasure("read from a cache, p99 latency", r.Cached.Quantile(0.99)),
		durationMeasure("comparison of an API server's caches", r.Comparison),
		durationMeasure("restart of an API server", r.Restart),
		{name: "CPU time per write", unit: microseconds, value: micros(used) / writes},
	}
	return append(measures, memory.measures("%s")...), r.Overload, nil
}

// bounds are the largest number of nodes that has passed and the smallest that has failed; 0: none yet.
type bounds struct{ passed, failed int }

// next returns the number of nodes to try, or 0 if the search is complete. It moves by a factor of 1.5 until it has
// both bounds, and then bisects until they are within an eighth of each other.
func (b bounds) next() int {
	var next float64
	switch {
	case b.failed == 0:
		next = float64(b.passed) * 1.5
	case b.passed == 0:
		next = float64(b.failed) / 1.5
	case b.failed-b.passed > b.passed/8:
		next = math.Sqrt(float64(b.passed) * float64(b.failed))
	}
	if next < kube.MinNodes {
		return 0
	}
	return int(math.Round(significant(next, 2)))
}
