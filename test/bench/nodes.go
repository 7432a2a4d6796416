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

// largestCluster searches for the largest Kubernetes cluster that the server keeps up with.
func largestCluster(o options) *section {
	members := "one member"
	if o.members > 1 {
		members = fmt.Sprintf("%d members", o.members)
	}
	return &section{
		Name: "nodes", cluster: true, mutual: true, apart: true, steps: []step{searchNodes},
		What: fmt.Sprintf("%s, steps of %g s", members, o.stepDuration().Seconds()),
	}
}

func (o options) stepDuration() time.Duration { return max(o.step, o.duration()) }

func searchNodes(ctx context.Context, h *target) ([]measure, error) {
	cluster, err := kube.Connect(append(h.addresses(), h.client), h.trust())
	if err != nil {
		return nil, err
	}
	defer cluster.Close()

	nodes := h.o.nodes
	if h.name == "etcd" {
		nodes = cmp.Or(h.o.etcdNodes, nodes)
	}
	var found bounds
	var best []measure
	for began := time.Now(); nodes > 0; nodes = found.next() {
		if h.o.searchTime > 0 && found.passed > 0 && time.Since(began)+h.o.stepDuration() > h.o.searchTime {
			break
		}
		measures, overload, err := h.serveNodes(ctx, cluster, nodes)
		if err != nil {
			return nil, fmt.Errorf("%d nodes: %w", nodes, err)
		}
		if overload == nil {
			found.passed, best = nodes, measures
		} else {
			found.failed = nodes
		}
	}
	if found.passed == 0 {
		return nil, fmt.Errorf("even %d nodes are too many", found.failed)
	}
	name := fmt.Sprintf("simulated Kubernetes nodes with %d pods each", kube.PodsPerNode)
	// Without a failed step, the result is only a lower bound.
	largest := measure{name: name, unit: number, value: float64(found.passed), unlike: found.failed == 0}
	return append([]measure{
		largest.withGoal(goal{Of: ofBoth, AtLeast: 6}),
		{name: "nodes in the smallest step that failed", unit: number, value: float64(found.failed), unlike: true},
	}, best...), nil
}

// serveNodes runs one step. overload is why the server did not keep up, or nil.
func (h *target) serveNodes(ctx context.Context, c *kube.Cluster, nodes int) (_ []measure, overload, err error) {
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

	before, errBefore := h.cpu()
	r, err := c.Run(ctx, h.o.stepDuration(), nodesTail)
	after, errAfter := h.cpu()
	memory, errMemory := h.memberMemory()
	if err := errors.Join(err, errBefore, errAfter, errMemory); err != nil {
		return nil, nil, err
	}
	writes := float64(r.Writes.Count())
	verdict := "passed"
	if r.Overload != nil {
		verdict = "failed: " + r.Overload.Error()
	}
	progress("%-15s %-7s %d nodes for %.0f s, %.0f writes per second, p50 %v, p99 %v, %.2f cores: %s", "nodes", h.name,
		nodes, r.Elapsed.Seconds(), writes/r.Elapsed.Seconds(), r.Writes.Quantile(0.5), r.Writes.Quantile(0.99),
		(after-before).Seconds()/r.Elapsed.Seconds(), verdict)
	measures := []measure{
		{name: "writes", unit: perSecond, value: writes / r.Elapsed.Seconds()},
		durationMeasure("write, p50 latency", r.Writes.Quantile(0.5)),
		durationMeasure("write, p99 latency", r.Writes.Quantile(0.99)),
		durationMeasure("list page, p50 latency", r.Pages.Quantile(0.5)),
		{name: "CPU time per write", unit: microseconds, value: micros(after-before) / writes},
	}
	measures = append(measures, memory.measures("%s")...)
	for i := range measures {
		measures[i].unlike = true // each server is at its own limit
	}
	return measures, r.Overload, nil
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
