// Package metric counts and measures. A Registry holds the metrics of one server,
// and each package registers those that it updates itself. Nothing is global: a
// process may hold several servers. All methods may be called from any goroutine.
// Those of metrics also work on nil.
package metric

import (
	"math"
	"sort"
	"sync/atomic"
)

// Counter only rises.
type Counter struct{ n atomic.Uint64 }

// Add adds n.
func (c *Counter) Add(n uint64) {
	if c != nil {
		c.n.Add(n)
	}
}

// Inc adds one.
func (c *Counter) Inc() { c.Add(1) }

// Value returns the sum so far.
func (c *Counter) Value() uint64 {
	if c == nil {
		return 0
	}
	return c.n.Load()
}

// Gauge rises and falls.
type Gauge struct{ n atomic.Int64 }

// Set replaces the value.
func (g *Gauge) Set(n int64) {
	if g != nil {
		g.n.Store(n)
	}
}

// Add adds n, which may be negative.
func (g *Gauge) Add(n int64) {
	if g != nil {
		g.n.Add(n)
	}
}

// Value returns the value last set.
func (g *Gauge) Value() int64 {
	if g == nil {
		return 0
	}
	return g.n.Load()
}

// Histogram counts observations in buckets with fixed upper bounds.
type Histogram struct {
	bounds []float64 // ascending upper bounds, inclusive
	counts []atomic.Uint64
	sum    atomic.Uint64 // bits of a float64
}

func newHistogram(bounds []float64) *Histogram {
	return &Histogram{bounds: bounds, counts: make([]atomic.Uint64, len(bounds)+1)}
}

// Doubling returns n upper bounds for a histogram: first, and then always twice
// the one before.
func Doubling(first float64, n int) []float64 {
	bounds := make([]float64, n)
	for i := range bounds {
		bounds[i] = first
		first *= 2
	}
	return bounds
}

// Observe counts v.
func (h *Histogram) Observe(v float64) { h.ObserveN(v, 1) }

// ObserveN counts v n times.
func (h *Histogram) ObserveN(v float64, n uint64) {
	if h == nil {
		return
	}
	h.counts[sort.SearchFloat64s(h.bounds, v)].Add(n)
	for {
		old := h.sum.Load()
		if h.sum.CompareAndSwap(old, math.Float64bits(math.Float64frombits(old)+v*float64(n))) {
			return
		}
	}
}

// Read returns the number of observations, their sum, and how many were at
// or below each upper bound.
func (h *Histogram) Read() (count uint64, sum float64, atMost map[float64]uint64) {
	if h == nil {
		return 0, 0, nil
	}
	atMost = make(map[float64]uint64, len(h.bounds))
	for i, bound := range h.bounds {
		count += h.counts[i].Load()
		atMost[bound] = count
	}
	return count + h.counts[len(h.bounds)].Load(), math.Float64frombits(h.sum.Load()), atMost
}

// OneIf returns the value of a gauge that reports a condition: 1 if it holds, otherwise 0.
func OneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
