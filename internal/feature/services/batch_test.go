package services

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
)

func TestBatches_SequentialHeartbeatsDoNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s batches
		began := time.Now()
		for range 100 {
			if !s.renew(t.Context(), "a", []int64{1}, func([]int64) (txn.TTLs, error) { return txn.TTLs{1: time.Second}, nil }) {
				t.Fatal("not renewed")
			}
		}
		if s.renew(t.Context(), "a", []int64{1}, func([]int64) (txn.TTLs, error) { return nil, errors.New("no leader") }) {
			t.Error("renewed despite an error")
		}
		if d := time.Since(began); d != 0 {
			t.Errorf("waited for %v", d)
		}
	})
}

func TestBatches_ConcurrentHeartbeatsShareRequestsButNotResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s batches
		var requests atomic.Int64
		var running sync.WaitGroup
		const heartbeats, roundTrip = 2000, time.Millisecond
		for id := int64(1); id <= heartbeats; id++ {
			time.Sleep(100 * time.Microsecond)
			running.Go(func() {
				began := time.Now()
				renewed := s.renew(t.Context(), string(rune('a'+id%2)), []int64{id}, func(leases []int64) (txn.TTLs, error) {
					requests.Add(1)
					if slices.ContainsFunc(leases, func(other int64) bool { return other%2 != id%2 }) {
						t.Errorf("a batch mixes credentials: %v", leases)
					}
					time.Sleep(roundTrip)
					ttls := txn.TTLs{}
					for _, lease := range leases {
						ttls[lease] = time.Duration(lease%7) * time.Second
					}
					return ttls, nil
				})
				if d := time.Since(began); renewed != (id%7 != 0) || d > batchWaitMax+roundTrip {
					t.Errorf("lease %d: renewed is %v after %v", id, renewed, d)
				}
			})
		}
		running.Wait()
		if n := requests.Load(); n > heartbeats/10 {
			t.Errorf("%d requests for %d heartbeats", n, heartbeats)
		}
	})
}
