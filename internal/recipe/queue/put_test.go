package queue

import (
	"bytes"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestPut_StoresTheDocumentedKeys(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.put(Put{Attempts: 1})
		c.release(c.take(Take{}, 1), Release{})
		c.put(Put{Key: "order-7"})
		c.take(Take{}, 2)
		c.put(Put{Delay: time.Hour})
		want := strings.Fields(`body/000000000000001 body/000000000000002 body/000000000000003 claims/000000000000002
			dead/000000000000001 delays/000000000000003 ids/order-7 jobs/000000000000002 jobs/000000000000003 last`)
		inQueue := func(key, rest string) bool { return key == "/kvorum/queues/q/"+rest }
		if got := c.store.Keys(""); !slices.EqualFunc(got, want, inQueue) {
			t.Errorf("keys %q", got)
		}
		c.wantCounts(Info{Claimed: 1, Delayed: 1, Dead: 1, Total: 3})
	})
}

func TestPut_DelayedJobKeepsItsPlace(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.put(Put{Delay: time.Minute})
		c.put(Put{})
		c.check(c.acknowledge(c.take(Take{}, 2)))
		c.put(Put{Delay: 30 * time.Second})
		c.check(c.acknowledge(c.takeAfter(30*time.Second, 3)))
		c.put(Put{})
		time.Sleep(time.Minute)
		c.take(Take{}, 1)
	})
}

func TestPut_KeyPreventsDuplicatesUntilItExpires(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		p := Put{Key: "k", KeyTTL: time.Minute, LengthMax: 1}
		first := c.put(p)
		if again := c.atNewHost().put(p); first != (Added{ID: 1}) || again != (Added{ID: 1, Duplicate: true}) {
			t.Errorf("%+v, then %+v", first, again)
		}
		c.check(c.acknowledge(c.take(Take{}, 1)))
		time.Sleep(time.Minute)
		if !c.put(p).Duplicate {
			t.Error("the key was forgotten within its TTL")
		}
		time.Sleep(2 * time.Second)
		if c.put(p) != (Added{ID: 2}) {
			t.Error("the key outlasts its TTL")
		}
	})
}

func TestPut_CountsDeadJobsTowardsTheLength(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.put(Put{Attempts: 1})
		c.release(c.take(Take{}, 1), Release{})
		c.put(Put{LengthMax: 2})
		if _, err := c.module.Put(t.Context(), c.caller, name, Put{LengthMax: 2}); statusOf(err) != http.StatusTooManyRequests {
			t.Error(err)
		}
		c.wantCounts(Info{Waiting: 1, Dead: 1, Total: 2})
	})
}

func TestPut_StopsBeforeTheStoreIsFull(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		filled := func(percent int64) client {
			time.Sleep(time.Second) // the usage is cached
			return c.as("", func(call memstore.Call) error {
				err := call.Execute()
				if r, ok := call.Response.(*pb.StatusResponse); ok {
					r.DbSize, r.DbSizeQuota = percent, 100
				}
				return err
			})
		}
		filled(79).put(Put{})
		full := filled(80)
		if _, err := c.module.Put(t.Context(), full.caller, name, Put{}); statusOf(err) != http.StatusInsufficientStorage {
			t.Error(err)
		}
		c.check(full.acknowledge(full.take(Take{}, 1)))
		for percent, warns := range map[int64]bool{49: false, 50: true} {
			if l, err := List(t.Context(), filled(percent).caller.Store, ListMax); err != nil || (l.Warning != "") != warns {
				t.Errorf("at %d %%: %q, %v", percent, l.Warning, err)
			}
		}
	})
}

func TestPut_RetriesWhenAnotherHostWasFaster(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		other, once := c.atNewHost(), sync.Once{}
		slow := c.as("", func(call memstore.Call) error {
			if call.Writes() {
				once.Do(func() { other.put(Put{Body: []byte("fast")}) })
			}
			return call.Execute()
		})
		slow.put(Put{Body: []byte("slow")})
		if first, second := c.take(Take{}, 1), c.take(Take{}, 2); string(first.Body)+string(second.Body) != "fastslow" {
			t.Errorf("%q, %q", first.Body, second.Body)
		}
	})
}

func TestPut_ConcurrentJobsShareTransactionsWithinLimits(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		const producers = 200
		var sizes []int
		slow := c.as("", func(call memstore.Call) error {
			if call.Writes() {
				sizes = append(sizes, proto.Size(call.Request.(proto.Message)))
				time.Sleep(time.Millisecond)
			}
			return call.Execute()
		})
		var calls sync.WaitGroup
		for i := range producers {
			p := Put{Delay: time.Hour, Key: string(rune('A' + i/2))} // each key twice
			if i < 16 {
				p.Body = bytes.Repeat([]byte{'x'}, JobBytesMax)
			}
			calls.Go(func() { slow.put(p) })
		}
		calls.Wait()
		c.wantCounts(Info{Delayed: producers / 2, Total: producers / 2})
		if len(sizes) > producers/8 || slices.Max(sizes) > batchBytesMax+32<<10 {
			t.Errorf("sizes of the transactions: %d", sizes)
		}
	})
}

func TestPut_SucceedsAtASlowHostBetweenTheJobsOfAFastOne(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		slow := c.atNewHost().as("slow", func(call memstore.Call) error {
			time.Sleep(700 * time.Millisecond)
			return call.Execute()
		})
		var fast sync.WaitGroup
		defer fast.Wait()
		fast.Go(func() {
			for range 12 {
				c.put(Put{})
				time.Sleep(1100 * time.Millisecond)
			}
		})
		slow.put(Put{Key: "k"})
	})
}

// atStaleMember returns a client of a member whose next local read returns the present state, however late it comes.
func (c client) atStaleMember() client {
	revision := c.store.Write()
	c.module, _ = start(c.t, coord.Host{Store: c.store.Store})
	c.module.RunAt(&fakeMember{})
	return c.as("", func(call memstore.Call) error {
		if txn, ok := call.Request.(*pb.TxnRequest); ok && txn.Success[0].GetRequestRange().GetSerializable() {
			for _, op := range txn.Success {
				op.GetRequestRange().Revision = revision
			}
			revision = 0
		}
		return call.Execute()
	})
}

func TestPut_StaleReadChangesNoResult(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		p := Put{Key: "k", KeyTTL: time.Minute}
		seesNothing := c.atStaleMember()
		c.put(p)
		if got := seesNothing.put(p); got != (Added{ID: 1, Duplicate: true}) {
			t.Errorf("a repetition: %+v", got)
		}

		seesTheJob, seesTheKey := c.atStaleMember(), c.atStaleMember()
		c.check(c.acknowledge(c.take(Take{}, 1)))
		time.Sleep(2 * time.Minute)
		seesTheJob.put(Put{LengthMax: 1})
		if got := seesTheKey.put(p); got != (Added{ID: 3}) {
			t.Errorf("after the key has expired: %+v", got)
		}
	})
}
