package queue

import (
	"bytes"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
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
		if _, err := c.tryPut(name, Put{LengthMax: 2}); statusOf(err) != http.StatusTooManyRequests {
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
		if _, err := full.tryPut(name, Put{}); statusOf(err) != http.StatusInsufficientStorage {
			t.Error(err)
		}
		c.check(full.acknowledge(full.take(Take{}, 1)))
		for percent, warns := range map[int64]bool{74: false, 75: true} {
			if l, err := List(t.Context(), filled(percent).caller.Store, ListMax); err != nil || (l.Warning != "") != warns {
				t.Errorf("at %d %%: %q, %v", percent, l.Warning, err)
			}
		}
	})
}

func TestPut_RetriesWhenAnotherHostWasFaster(t *testing.T) {
	withRaces(t, func(t *testing.T, c client) {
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
	withRaces(t, func(t *testing.T, c client) {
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
	withRaces(t, func(t *testing.T, c client) {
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

func TestPut_RecognizesADuplicateAndARepetitionWithoutSpace(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		id := RequestID{Text: "request"}
		c.put(Put{Key: "k"})
		_, _, err := c.module.Put(t.Context(), c.caller, name, Put{}.encode(), id)
		c.check(err)
		time.Sleep(time.Second) // the usage is cached
		full := c.as("", func(call memstore.Call) error {
			err := call.Execute()
			if r, ok := call.Response.(*pb.StatusResponse); ok {
				r.DbSize, r.DbSizeQuota = 90, 100
			}
			return err
		})
		if got := full.put(Put{Key: "k"}); got != (Added{ID: 1, Duplicate: true}) {
			t.Errorf("a duplicate: %+v", got)
		}
		if got, _, err := c.module.Put(t.Context(), full.caller, name, Put{}.encode(), id); got != (Added{ID: 2, Duplicate: true}) {
			t.Errorf("a repetition: %+v, %v", got, err)
		}
		if _, err := full.tryPut(name, Put{Key: "new"}); statusOf(err) != http.StatusInsufficientStorage {
			t.Errorf("a new job: %v", err)
		}
	})
}

func TestPut_RejectedRequestMaySucceedLaterWithItsID(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		id, job := RequestID{Text: "request"}, Put{LengthMax: 1}
		c.put(job)
		if _, _, err := c.module.Put(t.Context(), c.caller, name, job.encode(), id); statusOf(err) != http.StatusTooManyRequests {
			t.Fatal(err)
		}
		c.check(c.acknowledge(c.take(Take{}, 1)))
		if got, _, err := c.module.Put(t.Context(), c.caller, name, job.encode(), id); got != (Added{ID: 2}) {
			t.Errorf("%+v, %v", got, err)
		}
	})
}

// A late attempt may find that the key of its job is gone. Only the history then shows whether an earlier attempt has added the job.
func TestJobSince_ReadsTheHistoryOrRejectsTheAttempt(t *testing.T) {
	withRaces(t, func(t *testing.T, c client) {
		want := func(key string, since, id int64, failure error) {
			t.Helper()
			if got, err := jobSince(t.Context(), c.caller.Store, key, since); got != id || !errors.Is(err, failure) {
				t.Errorf("the key %q has held the job %d (%v), want %d (%v)", key, got, err, id, failure)
			}
		}
		marked := c.store.Write(txn.Put("marker", nil, 0))
		c.store.Write(txn.Put("added", []byte("7"), 0))
		want("added", marked, 7, nil)

		c.store.Write(txn.Delete("added"))
		want("added", marked, 7, nil)
		want("other", marked, 0, nil)

		_, err := c.caller.Store.KV.Compact(t.Context(), &pb.CompactionRequest{Revision: c.store.Write(txn.Put("later", nil, 0))})
		c.check(err)
		want("added", marked, 0, errTooLate)
	})
}

func TestPut_WaitsForNoOtherProducersLease(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		slowly := func(key string, grant time.Duration) client {
			return c.as(key, func(call memstore.Call) error {
				if call.Method == "LeaseGrant" {
					time.Sleep(grant)
				}
				return call.Execute()
			})
		}
		var producers sync.WaitGroup
		defer producers.Wait()
		producers.Go(func() { slowly("slow", 5*time.Second).put(Put{Delay: time.Hour}) })
		synctest.Wait()
		began := time.Now()
		for i := range 10 {
			producers.Go(func() {
				slowly("fast", 100*time.Millisecond).put(Put{Delay: time.Duration(1+i/2) * time.Hour})
				if took := time.Since(began); took > foreignGrantWait+100*time.Millisecond {
					t.Errorf("producer %d has waited for %v", i, took)
				}
			})
		}
	})
}

func TestService_RejectsAnUnknownOption(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		job, worker := Put{}.encode(), &queuepb.Worker{Ttl: int64(time.Minute)}
		for _, m := range []proto.Message{job, worker} {
			m.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 1))
		}
		service := queuepb.NewQueuesClient(c.caller.Store.Conn)
		_, errPut := service.Enqueue(t.Context(), &queuepb.PutRequest{Queue: name, Job: job})
		_, errClaim := service.Claim(t.Context(), &queuepb.ClaimRequest{Queue: name, Workers: []*queuepb.Worker{worker}})
		if !LacksService(errPut) || !LacksService(errClaim) {
			t.Errorf("enqueue: %v; claim: %v", errPut, errClaim)
		}
		c.wantCounts(Info{})
	})
}

func TestDigestOf_IsTheSameInAllVersions(t *testing.T) {
	job := Put{Body: []byte("body"), Delay: 2 * time.Second, Key: "k\xff"}.encode()
	if got, want := string(digestOf("request", job)), "b5554a6fa977fedb9bb82fd5a221f780"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
