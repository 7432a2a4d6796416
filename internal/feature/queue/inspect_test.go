package queue

import (
	"context"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// wantPages requires that a list has the jobs from 1 to total.
func (c client) wantPages(read func(context.Context, kvstore.Store, string, int64) (Page, error), total int64) {
	c.t.Helper()
	var last int64
	for after, more := int64(0), true; more; more = after != 0 {
		p, err := read(c.t.Context(), c.store.Store, name, after)
		c.check(err)
		for _, job := range p.Jobs {
			if last++; job.ID != last || job.Worker != "w" || len(p.Jobs) > PageMax {
				c.t.Fatalf("at place %d of a page with %d jobs: %+v", last, len(p.Jobs), job)
			}
		}
		after = p.Next
	}
	if last != total {
		c.t.Fatalf("%d jobs are listed, want %d", last, total)
	}
}

func TestDeadJobs_AreListedRetriedAndDiscardedAcrossPages(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		const total = PageMax + 5
		var taken []*Claim
		for range total {
			taken = append(taken, c.take(Take{Worker: "w"}, c.put(Put{Attempts: 1}).ID))
		}
		c.wantPages(Claimed, total)
		for _, claim := range taken {
			c.release(claim, Release{})
		}
		c.wantPages(Dead, total)

		if n, err := Discard(t.Context(), c.store.Store, name, 1, nil); n != 1 || err != nil {
			t.Fatalf("discarded %d: %v", n, err)
		}
		_, errBody := Body(t.Context(), c.store.Store, name, 1)
		_, errRetry := Retry(t.Context(), c.store.Store, name, 1, nil)
		if statusOf(errBody) != http.StatusNotFound || statusOf(errRetry) != http.StatusNotFound {
			t.Errorf("the discarded job: %v; %v", errBody, errRetry)
		}
		if n, err := Retry(t.Context(), c.store.Store, name, All, nil); n != total-1 || err != nil {
			t.Fatalf("retried %d: %v", n, err)
		}
		c.wantCounts(Info{Waiting: total - 1, Total: total})
		if claim := c.take(Take{}, 2); claim.Attempts != 1 {
			t.Errorf("attempt %d after a retry", claim.Attempts)
		}
	})
}

func TestDelete_RemovesOneQueueAndVoidsItsReceipts(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		_, err := c.tryPut(name+"2", Put{})
		c.check(err)
		others := c.store.Keys("")
		c.put(Put{})
		c.put(Put{Delay: time.Hour, Key: "k"})
		old := c.take(Take{}, 1)
		if n, err := Delete(t.Context(), c.store.Store, name); n != 2 || err != nil || !slices.Equal(c.store.Keys(""), others) {
			t.Fatalf("deleted %d jobs, and left %q: %v", n, c.store.Keys(""), err)
		}
		if _, err := Delete(t.Context(), c.store.Store, name); statusOf(err) != http.StatusNotFound {
			t.Errorf("the second deletion: %v", err)
		}
		c.put(Put{})
		c.take(Take{}, 1)
		if c.acknowledge(old) != ErrClaimGone {
			t.Error("an old receipt acknowledges the new job with the same ID")
		}
	})
}

func TestList_SkipsOtherKeysAndSaysIfItIsComplete(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		names := []string{"a.b", "a", "b"} // in the order of their keys
		for _, name := range names {
			_, err := c.tryPut(name, Put{})
			c.check(err)
		}
		c.store.Write(txn.Put(Prefix+"README", nil, 0), txn.Put(Prefix+"-invalid/last", nil, 0))
		l, err := List(t.Context(), c.store.Store, ListMax)
		named := func(q Info, name string) bool { return q.Name == name && q.Waiting == 1 }
		if err != nil || !l.Complete || !slices.EqualFunc(l.Queues, names, named) {
			t.Errorf("%+v, %v", l, err)
		}
		if l, err := List(t.Context(), c.store.Store, 2); err != nil || l.Complete || len(l.Queues) > 2 {
			t.Errorf("with the limit 2: %+v, %v", l, err)
		}
	})
}

func TestModule_ExportsCountsAndTheAgeOfTheOldestWaitingJob(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.put(Put{Delay: time.Hour})
		time.Sleep(time.Minute)
		c.put(Put{})
		time.Sleep(7 * time.Second)
		c.put(Put{})
		metrics := new(metric.Registry)
		start(t, route.Host{Store: c.store.Store, HasKeys: func(string) bool { return true }, Metrics: metrics})
		synctest.Wait()
		for state, want := range map[string]float64{"waiting": 2, "delayed": 1, "claimed": 0, "dead": 0} {
			if got := metrics.Value("kvorum_queue_jobs", name, state); got != want {
				t.Errorf("%v jobs are %s, want %v", got, state, want)
			}
		}
		if age := metrics.Value("kvorum_queue_oldest_job_seconds", name); age != 7 {
			t.Errorf("the age is %v", age)
		}
	})
}
