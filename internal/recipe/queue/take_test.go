package queue

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/recipe/kv"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestTake_DeliversBytesInOrder(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		bodies := []string{"first", "", "\x00\xff\r\n"}
		for _, text := range bodies {
			c.put(Put{Body: []byte(text)})
		}
		for i, text := range bodies {
			got := c.take(Take{Worker: "w"}, int64(i+1))
			if string(got.Body) != text || got.Size != len(text) || got.Attempts != 1 || got.Worker != "w" {
				t.Errorf("%+v", got)
			}
			c.check(c.acknowledge(got))
		}
		began := time.Now()
		c.take(Take{Wait: time.Minute}, 0)
		if time.Since(began) != time.Minute {
			t.Errorf("waited for %v", time.Since(began))
		}
		if left := c.store.Keys(""); !slices.Equal(left, []string{keysOf(name).last()}) || c.store.Leases() != 0 {
			t.Errorf("%q and %d leases remain", left, c.store.Leases())
		}
	})
}

func TestTake_ServesWaitingWorkersInOrderWithoutDelay(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		var workers sync.WaitGroup
		for id := range int64(4) {
			workers.Go(func() { c.take(Take{Wait: time.Hour}, id+1) })
			synctest.Wait()
		}
		producer, began := c.atNewHost(), time.Now()
		for range 4 {
			producer.put(Put{})
		}
		workers.Wait()
		if time.Since(began) > kv.RetryPause {
			t.Errorf("the workers were served after %v", time.Since(began))
		}
	})
}

func TestTake_RedeliversUntilTheLastClaimExpires(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.put(Put{Attempts: 2})
		first := c.take(Take{TTL: 5 * time.Second}, 1)
		if second := c.takeAfter(5*time.Second, 1); second.Attempts != 2 || second.Receipt == first.Receipt {
			t.Errorf("%+v", second)
		}
		_, errRelease := c.module.Release(t.Context(), c.caller, name, first.Receipt, Release{})
		errRenew := c.module.Renew(t.Context(), c.caller, name, first.Receipt, time.Hour)
		for i, err := range []error{errRelease, errRenew, c.acknowledge(first)} {
			if err != ErrClaimGone {
				t.Errorf("call %d with the first receipt: %v", i, err)
			}
		}
		c.take(Take{Wait: 2 * TTLDefault}, 0)
		if p, err := Dead(t.Context(), c.store.Store, name, 0); err != nil || len(p.Jobs) != 1 || p.Jobs[0].Error != "the claim expired" {
			t.Errorf("dead jobs: %+v, %v", p, err)
		}
	})
}

func TestTake_SkipsAJobThatAnotherHostClaimsFirst(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.put(Put{})
		c.put(Put{})
		other, once := c.atNewHost(), sync.Once{}
		c.as("", func(call memstore.Call) error {
			if call.Writes() {
				once.Do(func() { other.take(Take{}, 1) })
			}
			return call.Execute()
		}).take(Take{}, 2)
	})
}

func TestTake_WorkerThatLeavesUsesNoAttempt(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.put(Put{Attempts: 1})
		ctx, leave := context.WithCancel(t.Context())
		leaving := c.as("", func(call memstore.Call) error {
			if call.Writes() {
				leave()
			}
			return call.Execute()
		})
		if _, err := c.module.Take(ctx, leaving.caller, name, Take{}); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		if claim := c.take(Take{}, 1); claim.Attempts != 1 {
			t.Errorf("attempt %d", claim.Attempts)
		}
	})
}

func TestTake_ChecksThePermissionOfEachCaller(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		var worker sync.WaitGroup
		worker.Go(func() { c.take(Take{Wait: time.Hour}, 1) })
		synctest.Wait()
		denied := c.as("denied", func(memstore.Call) error { return rpctypes.ErrGRPCPermissionDenied })
		if _, err := c.module.Take(t.Context(), denied.caller, name, Take{}); !coord.Denied(err) {
			t.Errorf("take: %v", err)
		}
		if _, err := c.module.Put(t.Context(), denied.caller, name, Put{}); !coord.Denied(err) {
			t.Errorf("put: %v", err)
		}
		c.put(Put{})
		worker.Wait()
	})
}

func TestTake_ToleratesKeysThatWereWrittenByHand(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		k := keysOf(name)
		c.put(Put{})
		c.store.Write(kv.Put(k.of(jobs, 1), []byte("not JSON"), 0), kv.Put(k.of(jobs, 1)+"-note", nil, 0))
		if claim := c.take(Take{}, 1); claim.AttemptsMax != AttemptsDefault {
			t.Errorf("%+v", claim)
		}
		c.take(Take{Wait: time.Second}, 0)
	})
}

func TestTake_EndsWhenTheHostStops(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		m, stop := start(t, coord.Host{Store: c.store.Store})
		time.AfterFunc(time.Second, stop)
		if _, err := m.Take(t.Context(), c.caller, name, Take{Wait: time.Hour}); err != errStopping {
			t.Errorf("the waiting worker: %v", err)
		}
		if _, err := m.Put(t.Context(), c.caller, name, Put{}); err != errStopping {
			t.Errorf("a later producer: %v", err)
		}
	})
}

func TestFinder_FindsTheOldestFreeJobsFromAnyCursor(t *testing.T) {
	const total = 1500
	for seed, freeOneIn := range []int{2, 40, 400} {
		withQueue(t, func(t *testing.T, c client) {
			random, k := rand.New(rand.NewPCG(uint64(seed), 0)), keysOf(name)
			ops := []kv.Op{kv.Put(k.last(), []byte(strconv.Itoa(total)), 0)}
			var free []int64
			for id := int64(1); id <= total; id++ {
				ops = append(ops, kv.Put(k.of(jobs, id), nil, 0))
				if random.IntN(freeOneIn) == 0 {
					free = append(free, id)
				} else {
					ops = append(ops, kv.Put(k.of([]string{claims, delays}[id%2], id), nil, 0))
				}
			}
			for some := range slices.Chunk(ops, batchOpsMax) {
				c.store.Write(some...)
			}
			for _, cursor := range []int64{0, 1, random.Int64N(total), total + 1, 10 * total} {
				f := finder{store: c.store.Store, keys: k, want: 1 + random.IntN(20)}
				next, err := f.find(t.Context(), cursor)
				c.check(err)
				want := free[:min(f.want, len(free))]
				if !slices.EqualFunc(f.found, want, func(j Job, id int64) bool { return j.ID == id }) {
					t.Errorf("seed %d, cursor %d: found %+v, want %d", seed, cursor, f.found, want)
				}
				if f.free != int64(len(free)) || next > total+1 {
					t.Errorf("seed %d, cursor %d: counted %d of %d, next cursor %d", seed, cursor, f.free, len(free), next)
				}
			}
		})
	}
}

// Workers at three hosts finish, release and abandon jobs at random.
func TestQueue_AcknowledgesEachJobOnce(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		const total = 60
		var running, acknowledged [total + 1]atomic.Int64
		hosts := []client{c, c.atNewHost(), c.atNewHost()}
		var workers sync.WaitGroup
		for seed := range 9 {
			host, random := hosts[seed%3].as(strconv.Itoa(seed%2), nil), rand.New(rand.NewPCG(uint64(seed), 0))
			workers.Go(func() {
				for {
					claim, err := host.module.Take(t.Context(), host.caller, name, Take{TTL: 2 * time.Second, Wait: 20 * time.Second})
					host.check(err)
					if claim == nil {
						return
					}
					if running[claim.ID].Add(1) > 1 {
						t.Errorf("two workers have job %d", claim.ID)
					}
					time.Sleep(time.Duration(random.IntN(1900)) * time.Millisecond)
					running[claim.ID].Add(-1)
					switch random.IntN(4) {
					case 0: // abandoned
					case 1:
						host.release(claim, Release{Delay: time.Duration(random.IntN(3)) * time.Second})
					default:
						host.check(host.acknowledge(claim))
						acknowledged[claim.ID].Add(1)
					}
				}
			})
		}
		for i := range total {
			hosts[i%3].put(Put{Attempts: AttemptsMax, Delay: time.Duration(i%4) * time.Second})
		}
		workers.Wait()
		for id := 1; id <= total; id++ {
			if n := acknowledged[id].Load(); n != 1 {
				t.Errorf("job %d was acknowledged %d times", id, n)
			}
		}
		c.wantCounts(Info{Total: total})
	})
}
