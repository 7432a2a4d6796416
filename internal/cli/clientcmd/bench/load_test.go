package bench

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// LO1.
func TestRun_UsesEachNumberOnce(t *testing.T) {
	const total = 1000
	var requests [total]atomic.Int32
	var progress atomic.Int64
	result := runLoad(t.Context(), loadOptions{
		Callers:  7,
		Total:    total,
		Progress: func(done int64, _ time.Duration) { progress.Store(done) },
	}, func(_ context.Context, r loadRequest) (string, error) {
		requests[r.Number].Add(1)
		if r.Number%10 == 0 {
			return "odd", errors.New("refused")
		}
		return "even", nil
	})
	for i := range requests {
		if n := requests[i].Load(); n != 1 {
			t.Fatalf("request %d was made %d times", i, n)
		}
	}
	if odd := result.Kinds["odd"]; odd.Failed != 100 || odd.Requests() != 100 || odd.Errors["refused"] != 100 || odd.Latency.Count() != 0 {
		t.Errorf("failures counted as %+v", odd.Errors)
	}
	if even := result.Kinds["even"]; even.Failed != 0 || even.Requests() != 900 {
		t.Errorf("%d answers, want 900", even.Requests())
	}
	if progress.Load() != total {
		t.Errorf("the last reported progress is %d", progress.Load())
	}
}

func TestRun_KeepsRateAndDuration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		result := runLoad(t.Context(), loadOptions{Callers: 3, Duration: 2 * time.Second, Rate: 100},
			func(_ context.Context, r loadRequest) (string, error) {
				if want := time.Duration(r.Number) * 10 * time.Millisecond; time.Since(start) != want {
					t.Errorf("request %d began after %v, not %v", r.Number, time.Since(start), want)
				}
				time.Sleep(5 * time.Millisecond)
				return "", nil
			})
		if n := result.Kinds[""].Requests(); n != 200 {
			t.Errorf("%d requests in 2 s at 100/s", n)
		}
		if longest := result.Kinds[""].Latency.Max(); longest != 5*time.Millisecond {
			t.Errorf("the longest took %v", longest)
		}
	})
}

// At 100 requests per second a server that stalls for a second delays a hundred
// of them. Without FromDue only one seems slow.
func TestRun_FromDueShowsStalls(t *testing.T) {
	for _, fromDue := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			result := runLoad(t.Context(), loadOptions{Total: 1000, Rate: 100, FromDue: fromDue},
				func(_ context.Context, r loadRequest) (string, error) {
					if r.Number == 100 {
						time.Sleep(time.Second)
					}
					return "", nil
				})
			median, high := result.Kinds[""].Latency.Quantile(0.5), result.Kinds[""].Latency.Quantile(0.95)
			if median != 0 || fromDue != (high > 400*time.Millisecond) {
				t.Errorf("from due %v: half took at most %v, 95 %% at most %v", fromDue, median, high)
			}
		})
	}
}

func TestRun_IgnoresCancelledRequests(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var started sync.WaitGroup
	started.Add(5)
	go func() {
		started.Wait()
		cancel()
	}()
	result := runLoad(ctx, loadOptions{Callers: 5}, func(ctx context.Context, _ loadRequest) (string, error) {
		started.Done()
		<-ctx.Done()
		return "put", ctx.Err()
	})
	if len(result.Kinds) != 0 {
		t.Errorf("counted %+v", result.Kinds)
	}
}
