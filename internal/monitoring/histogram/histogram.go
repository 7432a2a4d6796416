// Package histogram counts durations in constant memory and computes quantiles.
package histogram

import (
	"math"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

const (
	digits  = 2              // a quantile is exact to one part in a hundred
	longest = 24 * time.Hour // quantiles count longer durations as this one
)

// Histogram is an HDR histogram of durations with an exact mean, deviation and maximum: the single worst stall often
// matters most. The zero value is ready to use. Copies share their counts.
type Histogram struct {
	counts  *hdrhistogram.Histogram // nil while empty
	total   int64
	sum     time.Duration
	squares float64 // sum of the squared durations, in seconds squared
	longest time.Duration
}

func (h *Histogram) buckets() *hdrhistogram.Histogram {
	if h.counts == nil {
		h.counts = hdrhistogram.New(1, int64(longest), digits)
	}
	return h.counts
}

// Add counts d; a negative one counts as zero.
func (h *Histogram) Add(d time.Duration) {
	d = max(d, 0)
	_ = h.buckets().RecordValue(int64(min(d, longest))) // fails only for values out of range
	h.total++
	h.sum += d
	h.squares += d.Seconds() * d.Seconds()
	h.longest = max(h.longest, d)
}

// Merge adds all that other counted.
func (h *Histogram) Merge(other *Histogram) {
	if other.total == 0 {
		return
	}
	h.buckets().Merge(other.counts)
	h.total += other.total
	h.sum += other.sum
	h.squares += other.squares
	h.longest = max(h.longest, other.longest)
}

// Count returns the number of durations.
func (h *Histogram) Count() int64 { return h.total }

// Max returns the longest duration, exactly.
func (h *Histogram) Max() time.Duration { return h.longest }

// Mean returns the exact mean, or 0 if the histogram is empty.
func (h *Histogram) Mean() time.Duration {
	if h.total == 0 {
		return 0
	}
	return h.sum / time.Duration(h.total)
}

// Deviation returns the standard deviation, or 0 if the histogram is empty.
func (h *Histogram) Deviation() time.Duration {
	if h.total == 0 {
		return 0
	}
	mean := h.sum.Seconds() / float64(h.total)
	variance := h.squares/float64(h.total) - mean*mean
	return time.Duration(math.Sqrt(max(variance, 0)) * float64(time.Second))
}

// Quantile returns the duration that the share q (0 to 1) of all durations does
// not exceed, rounded up to the end of its bucket, but never above Max.
func (h *Histogram) Quantile(q float64) time.Duration {
	if h.total == 0 {
		return 0
	}
	q = max(q, 1/float64(h.total)) // at least the shortest duration
	return min(time.Duration(h.counts.ValueAtQuantile(100*q)), h.longest)
}
