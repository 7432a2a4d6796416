package queue

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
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

func TestJobs_AreListedByStateAndCanceled(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		var waiting, delayed []int64
		due := time.Now().Add(time.Hour)
		for i := range 900 {
			if i%2 == 0 && (i < 300 || i > 700) { // a long run of delayed jobs lies between them
				waiting = append(waiting, c.put(Put{}).ID)
			} else {
				delayed = append(delayed, c.put(Put{Delay: time.Hour}).ID)
			}
		}
		c.take(Take{}, 1)
		c.check(Cancel(t.Context(), c.store.Store, name, waiting[1]))
		c.check(Cancel(t.Context(), c.store.Store, name, delayed[0]))
		waiting, delayed = waiting[2:], delayed[1:]
		c.wantCounts(Info{Waiting: int64(len(waiting)), Claimed: 1, Delayed: int64(len(delayed)), Total: 900})
		if bodies := c.store.Keys(keysOf(name).Folder(queueplan.Body)); len(bodies) != 898 {
			t.Errorf("%d bodies remain", len(bodies))
		}

		want := func(read func(context.Context, kvstore.Store, string, int64) (Page, error), ids []int64, due time.Time) {
			var after int64
			for page := range slices.Chunk(ids, PageMax) {
				p, err := read(t.Context(), c.store.Store, name, after)
				isLast := page[len(page)-1] == ids[len(ids)-1]
				if err != nil || (p.Next == 0) != isLast || !slices.EqualFunc(p.Jobs, page, func(j Job, id int64) bool { return j.ID == id && j.Due.Equal(due) }) {
					t.Fatalf("the page after %d is %+v: %v", after, p, err)
				}
				after = p.Next
			}
		}
		want(Waiting, waiting, time.Time{})
		want(Delayed, delayed, due)
		if p, err := Waiting(t.Context(), c.store.Store, name, queueplan.IDEnd-1); err != nil || len(p.Jobs) > 0 {
			t.Errorf("the page after the last ID is %+v: %v", p, err)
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
		if n, err := Delete(t.Context(), c.store.Store, name, nil); n != 2 || err != nil || !slices.Equal(c.store.Keys(""), others) {
			t.Fatalf("deleted %d jobs, and left %q: %v", n, c.store.Keys(""), err)
		}
		if _, err := Delete(t.Context(), c.store.Store, name, nil); statusOf(err) != http.StatusNotFound {
			t.Errorf("the second deletion: %v", err)
		}
		c.put(Put{})
		c.take(Take{}, 1)
		if c.acknowledge(old) != ErrClaimGone {
			t.Error("an old receipt acknowledges the new job with the same ID")
		}
	})
}

func TestDelete_LeavesAValidQueueAfterEachPage(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		const total = 2*deletePageMax + 10
		for i := range total {
			c.put(Put{Key: strconv.Itoa(i), Attempts: 1, Delay: time.Duration(i%2) * time.Hour})
		}
		c.release(c.take(Take{}, 1), Release{})
		c.take(Take{}, 3)
		writes := 0
		failing := c.as("", func(call memstore.Call) error {
			if call.Writes() {
				if writes++; writes > 1 {
					return rpctypes.ErrGRPCTimeout
				}
			}
			return call.Execute()
		})
		if n, err := Delete(t.Context(), failing.caller.Store, name, nil); n != deletePageMax || err == nil {
			t.Fatalf("deleted %d jobs: %v", n, err)
		}
		const left = total - deletePageMax
		c.wantCounts(Info{Waiting: left / 2, Delayed: left / 2, Total: total})
		if ids := c.store.Keys(keysOf(name).Folder(queueplan.IDs)); len(ids) != total {
			t.Errorf("%d deduplication IDs remain", len(ids))
		}
		c.take(Take{}, deletePageMax+1)

		var steps []int64
		n, err := Delete(t.Context(), c.store.Store, name, func(n int64) { steps = append(steps, n) })
		if n != left || err != nil || !slices.Equal(steps, []int64{deletePageMax, left, left, left}) || len(c.store.Keys("")) > 0 {
			t.Errorf("deleted %d jobs in the steps %v, and left %d keys: %v", n, steps, len(c.store.Keys("")), err)
		}
	})
}

func TestDelete_RemovesTheIDsOfFinishedJobsInPages(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		for i := range deletePageMax + 1 {
			c.store.Write(txn.Put(keysOf(name).Folder(queueplan.IDs)+strconv.Itoa(i), nil, 0))
		}
		pages := 0
		if n, err := Delete(t.Context(), c.store.Store, name, func(int64) { pages++ }); n != 0 || err != nil || pages != 2 || len(c.store.Keys("")) > 0 {
			t.Errorf("deleted %d jobs in %d pages, and left %d keys: %v", n, pages, len(c.store.Keys("")), err)
		}
	})
}

func TestList_NeedsFewRoundTrips(t *testing.T) {
	for _, test := range []struct{ jobs, tripsMax int }{{1, 15}, {120, 40}} {
		withRaces(t, func(t *testing.T, c client) {
			var want []string
			for i := range 200 {
				want = append(want, fmt.Sprint("tenant-", i))
				var puts []txn.Op
				for id := range int64(test.jobs) {
					puts = append(puts, txn.Put(keysOf(want[i]).Of(queueplan.Jobs, id+1), []byte("{}"), 0))
				}
				c.store.Write(puts...)
			}
			slices.Sort(want)
			distant := c.as("", func(call memstore.Call) error { time.Sleep(time.Second); return call.Execute() })
			began := time.Now()
			l, err := List(t.Context(), distant.caller.Store, ListMax)
			isQueue := func(q Info, name string) bool { return q.Name == name && q.Waiting == int64(test.jobs) }
			if err != nil || !l.Complete || !slices.EqualFunc(l.Queues, want, isQueue) {
				t.Errorf("%+v, %v", l, err)
			}
			if trips := int(time.Since(began).Seconds()); trips > test.tripsMax {
				t.Errorf("200 queues with %d jobs each need %d round trips in sequence", test.jobs, trips)
			}
		})
	}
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
