package bench

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/histogram"
)

// This file generates load: a number of callers make requests, at a given
// rate or one after the other, and their latencies and errors are counted.
//
// LO1: requests are numbered from 0 without a gap, and each number is used once. A
// request that depends on its number only is the same in every run.

// loadOptions define a load. Without Total and Duration it lasts until the context
// ends.
type loadOptions struct {
	Callers  int           // default 1
	Total    int64         // number of requests; 0: no limit
	Duration time.Duration // no request begins after this time; 0: no limit
	Rate     float64       // requests per second of all callers; 0: each begins when the last one is done

	// FromDue measures latencies from when a request is due according to Rate,
	// not from when a caller is free to send it. Otherwise a server that stalls
	// delays one request of each caller only, while its users would have sent
	// many more.
	FromDue bool

	Progress func(done int64, elapsed time.Duration) // called ten times a second, and at the end
}

// A loadRequest is one request of a load.
type loadRequest struct {
	Number int64
	Caller int
	Start  time.Time // the time from which the request's latency is measured
}

// loadCall makes a request and returns its kind. ctx is cancelled only with the
// whole run.
type loadCall func(ctx context.Context, r loadRequest) (kind string, err error)

// loadStats are the results of the requests of one kind. Latency includes only
// those that succeeded.
type loadStats struct {
	Latency histogram.Histogram
	Failed  int64
	Errors  map[string]int64 // by text
}

// Requests returns the number of requests, failed ones included.
func (s *loadStats) Requests() int64 { return s.Latency.Count() + s.Failed }

// loadResult is the result of a run.
type loadResult struct {
	Elapsed time.Duration // from the first request to the last response
	Kinds   map[string]*loadStats
}

// runLoad generates the load, and returns when all requests are done. Requests that
// fail because ctx has ended are not counted.
func runLoad(ctx context.Context, o loadOptions, call loadCall) loadResult {
	r := &run{loadOptions: o, request: call, start: time.Now()}
	r.mu.kinds = map[string]*loadStats{}
	r.Callers = max(r.Callers, 1)

	var callers sync.WaitGroup
	for i := range r.Callers {
		callers.Go(func() { r.runCaller(ctx, i) })
	}
	finished := make(chan struct{})
	var progress sync.WaitGroup
	if o.Progress != nil {
		progress.Go(func() { r.reportProgress(finished) })
	}
	callers.Wait()
	elapsed := time.Since(r.start)
	close(finished)
	progress.Wait()
	return loadResult{Elapsed: elapsed, Kinds: r.mu.kinds}
}

type run struct {
	loadOptions
	request loadCall
	start   time.Time

	next atomic.Int64
	done atomic.Int64
	mu   struct {
		sync.Mutex
		kinds map[string]*loadStats
	}
}

func (r *run) runCaller(ctx context.Context, caller int) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		number := r.next.Add(1) - 1
		if r.Total > 0 && number >= r.Total {
			return
		}
		due := r.due(number)
		if r.Duration > 0 && due.Sub(r.start) >= r.Duration {
			return
		}
		if wait := time.Until(due); wait > 0 {
			timer.Reset(wait)
			select {
			case <-timer.C:
			case <-ctx.Done():
				return
			}
		}
		now := time.Now()
		if ctx.Err() != nil || (r.Duration > 0 && now.Sub(r.start) >= r.Duration) {
			return
		}
		request := loadRequest{Number: number, Caller: caller, Start: now}
		if r.FromDue && r.Rate > 0 {
			request.Start = due
		}
		kind, err := r.request(ctx, request)
		if err != nil && ctx.Err() != nil {
			return
		}
		r.count(kind, time.Since(request.Start), err)
	}
}

// due returns the time at which a request should begin.
func (r *run) due(number int64) time.Time {
	if r.Rate <= 0 {
		return r.start
	}
	return r.start.Add(time.Duration(float64(number) / r.Rate * float64(time.Second)))
}

func (r *run) count(kind string, took time.Duration, err error) {
	r.done.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.mu.kinds[kind]
	if s == nil {
		s = &loadStats{Errors: map[string]int64{}}
		r.mu.kinds[kind] = s
	}
	if err != nil {
		s.Failed++
		s.Errors[err.Error()]++
		return
	}
	s.Latency.Add(took)
}

func (r *run) reportProgress(finished <-chan struct{}) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			r.Progress(r.done.Load(), time.Since(r.start))
		case <-finished:
			r.Progress(r.done.Load(), time.Since(r.start))
			return
		}
	}
}
