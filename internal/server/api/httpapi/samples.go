package httpapi

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
)

const (
	samplesMax = 15 * 60 // one a second
	gapMax     = 10      // longest gap, in seconds, that is filled from the next measurement
	hoursMax   = 25
)

// sample holds the measurements of one second. NaN means no data.
type sample struct {
	writes, reads, events, p50, p99, sync float32
}

var noSample = func() (s sample) {
	nan := float32(math.NaN())
	return sample{nan, nan, nan, nan, nan, nan}
}()

// samples are the differences of totals from second to second.
type samples struct {
	mu struct {
		sync.Mutex
		last   reading
		end    int64 // Unix time of the last sample
		count  int   // number of samples in ring
		ring   [samplesMax]sample
		hourly []size // one an hour, oldest first
	}
}

type size struct {
	at    time.Time
	bytes int64
}

// reading is the totals at a moment.
type reading struct {
	at                    time.Time
	bytes                 int64 // size of the stored data
	writes, reads, events uint64
	requests              distribution
	syncs                 health.Syncs
	behind                bool   // the member may not have applied all writes of the cluster
	interruptions         uint64 // see memberinfo.Status
}

// distribution is the state of a histogram.
type distribution struct {
	count   uint64
	buckets map[float64]uint64 // observations up to each bound
}

// isBehind reports whether this member may lack writes of the cluster, given the last reading. After an interruption,
// it waits briefly for the member to catch up: the missed writes must not count towards the second that applies them.
func isBehind(ctx context.Context, b Backend, s memberinfo.Status, last reading) bool {
	const catchUpTimeout = time.Second / 2 // half the time between two samples
	if s.Interruptions == last.interruptions && !last.behind && !s.CutOff && s.Recovery == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	return b.Barrier(ctx) != nil
}

func (mon *monitor) readTotals(now time.Time, behind bool) reading {
	f := mon.backend.BriefFacts()
	r := reading{at: now, bytes: f.Total, writes: f.Writes, reads: mon.gate.Reads.Ranges(), events: f.Events, syncs: *f.Syncs}
	r.behind = behind
	r.requests.count, _, r.requests.buckets = mon.gate.Writes.WriteSeconds().Read()
	return r
}

// measure adds the sample of a second. It is called once a second.
func (s *samples) measure(r reading) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.mu.hourly); n == 0 || r.at.Sub(s.mu.hourly[n-1].at) >= time.Hour {
		s.mu.hourly = append(s.mu.hourly, size{r.at, r.bytes})
		s.mu.hourly = s.mu.hourly[max(0, len(s.mu.hourly)-hoursMax):]
	}
	last := s.mu.last
	s.mu.last = r
	second := r.at.Unix()
	gap := second - s.mu.end
	starting := last.at.IsZero() || (last.behind && s.mu.count == 0)
	clockWasSet := gap < 0 || gap > samplesMax
	if starting || clockWasSet {
		s.mu.end, s.mu.count = second, 0
		return
	}
	measured := last.until(r)
	for i := s.mu.end + 1; i <= second; i++ {
		one := measured
		if gap > gapMax && i < second {
			one = noSample
		}
		s.mu.ring[i%samplesMax] = one
	}
	s.mu.end, s.mu.count = second, min(samplesMax, s.mu.count+int(gap))
}

// until returns what happened between two readings.
func (r reading) until(next reading) sample {
	seconds := next.at.Sub(r.at).Seconds()
	rate := func(from, to uint64) float32 { return float32(float64(to-min(from, to)) / seconds) }
	requests := next.requests.since(r.requests)
	sync := float32(math.NaN())
	if next.syncs.Count > r.syncs.Count {
		sync = float32(r.syncs.Until(next.syncs).Seconds() * 1000)
	}
	writes := rate(r.writes, next.writes)
	if r.behind || next.behind {
		writes = noSample.writes
	}
	return sample{
		writes: writes, reads: rate(r.reads, next.reads), events: rate(r.events, next.events),
		p50: requests.quantile(0.5), p99: requests.quantile(0.99), sync: sync,
	}
}

func (d distribution) since(before distribution) distribution {
	part := distribution{count: d.count - before.count, buckets: map[float64]uint64{}}
	for bound, n := range d.buckets {
		part.buckets[bound] = n - before.buckets[bound]
	}
	return part
}

// quantile returns milliseconds, as exactly as the bounds of the histogram allow.
func (d distribution) quantile(q float64) float32 {
	if d.count == 0 {
		return float32(math.NaN())
	}
	bounds := make([]float64, 0, len(d.buckets))
	for bound := range d.buckets {
		bounds = append(bounds, bound)
	}
	slices.Sort(bounds)
	rank, low, below := q*float64(d.count), 0.0, uint64(0)
	for _, high := range bounds {
		if n := d.buckets[high]; float64(n) >= rank && n > below {
			return float32((low + (high-low)*(rank-float64(below))/float64(n-below)) * 1000)
		}
		low, below = high, d.buckets[high]
	}
	return float32(low * 1000)
}

// usualMin is how many seconds must have a sync measurement before syncTimes reports a usual duration.
const usualMin = 30

// syncTimes returns how long the log has taken to sync: the mean of the last seconds, and what is
// usual in the last minutes, which a short disturbance does not change. NaN: unknown.
func (s *samples) syncTimes() (recent, usual float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []float64
	var sum, n float64
	for i := range s.mu.count {
		one := float64(s.mu.ring[(s.mu.end-int64(i))%samplesMax].sync)
		if math.IsNaN(one) {
			continue
		}
		if i < 10 {
			sum, n = sum+one, n+1
		}
		all = append(all, one)
	}
	usual = math.NaN()
	if len(all) >= usualMin {
		slices.Sort(all)
		usual = all[len(all)/2]
	}
	return sum / n, usual
}

// growth returns by how many bytes the data grows in a day, or nil if it was observed for less
// than an hour.
func (s *samples) growth() *int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.hourly) < 2 {
		return nil
	}
	first, last := s.mu.hourly[0], s.mu.hourly[len(s.mu.hourly)-1]
	perDay := int64(float64(last.bytes-first.bytes) / last.at.Sub(first.at).Hours() * 24)
	return &perDay
}

func (mon *monitor) getSamples(r *request) (*apiclient.Samples, error) {
	since, err := r.Time("since")
	if err != nil {
		return nil, err
	}
	s := &mon.samples
	s.mu.Lock()
	defer s.mu.Unlock()
	from := max(s.mu.end-int64(s.mu.count)+1, since.Unix()+1)
	none := []health.Number{} // it has no capacity, so the lists share nothing
	response := &apiclient.Samples{
		End:    health.Time{Time: time.Unix(s.mu.end, 0)},
		Writes: none, Reads: none, P50: none, P99: none, Sync: none, Events: none,
	}
	for i := from; i <= s.mu.end; i++ {
		one := &s.mu.ring[i%samplesMax]
		response.Writes = append(response.Writes, health.Number(one.writes))
		response.Reads = append(response.Reads, health.Number(one.reads))
		response.P50 = append(response.P50, health.Number(one.p50))
		response.P99 = append(response.P99, health.Number(one.p99))
		response.Sync = append(response.Sync, health.Number(one.sync))
		response.Events = append(response.Events, health.Number(one.events))
	}
	return response, nil
}
