package httpapi

import (
	"math"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

func TestSamples(t *testing.T) {
	var s samples
	var total reading
	writes := new(metric.Registry).Histogram("", "", metric.Doubling(0.001, 4))
	total.at = time.Unix(1_000_000, 0)
	s.measure(total)
	second := func(gap int) sample {
		total.at = total.at.Add(time.Duration(gap) * time.Second)
		total.requests.count, _, total.requests.buckets = writes.Read()
		s.measure(total)
		return s.mu.ring[total.at.Unix()%samplesMax]
	}

	total.writes += 30
	for range 99 {
		writes.Observe(0.0015)
	}
	writes.Observe(0.1) // beyond the last bound
	total.syncs = health.Syncs{Count: 2, Seconds: 0.006}
	one := second(1)
	if one.writes != 30 || one.p50 < 1 || one.p50 > 2 || one.p99 < 1.9 || one.sync != 3 || one.reads != 0 {
		t.Errorf("%+v", one)
	}
	if one = second(1); one.writes != 0 || !math.IsNaN(float64(one.p50)) || !math.IsNaN(float64(one.sync)) {
		t.Errorf("a second without traffic: %+v", one)
	}

	// A late measurement covers the seconds before.
	total.writes += 30
	if one = second(3); one.writes != 10 || s.mu.ring[(total.at.Unix()-1)%samplesMax].writes != 10 || s.mu.count != 5 {
		t.Errorf("three seconds: %+v, %d samples", one, s.mu.count)
	}
	// The writes that a member applies while it catches up were made earlier.
	for _, total.behind = range []bool{true, false} {
		total.writes += 1000
		if one = second(1); !math.IsNaN(float64(one.writes)) {
			t.Errorf("while catching up: %v writes", one.writes)
		}
	}
	if one = second(1); one.writes != 0 {
		t.Errorf("after catching up: %v writes", one.writes)
	}
	// After a long pause, the time in between is unknown.
	second(60)
	if before := s.mu.ring[(total.at.Unix()-1)%samplesMax].writes; !math.IsNaN(float64(before)) {
		t.Errorf("during a pause: %v", before)
	}
	for range samplesMax {
		second(1)
	}
	if s.mu.count != samplesMax {
		t.Errorf("%d samples", s.mu.count)
	}
	if second(-100); s.mu.count != 0 || s.mu.end != total.at.Unix() {
		t.Error("samples remain although the clock was set back")
	}
}

func TestSamples_Growth(t *testing.T) {
	var s samples
	now := time.Now()
	for i := range 10 {
		if perDay := s.growth(); i < 2 != (perDay == nil) || perDay != nil && *perDay != 24*100 {
			t.Fatalf("after %d hours: %v", i, perDay)
		}
		s.measure(reading{at: now, bytes: int64(100 * i)})
		now = now.Add(time.Hour)
	}
}
