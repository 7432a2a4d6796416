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

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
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
			if job := c.claimedJob(); string(got.Body) != text || job.Size != len(text) || got.Attempts != 1 || job.Worker != "w" {
				t.Errorf("%+v, %+v", got, job)
			}
			c.check(c.acknowledge(got))
		}
		began := time.Now()
		c.take(Take{Wait: time.Minute}, 0)
		if time.Since(began) != time.Minute {
			t.Errorf("waited for %v", time.Since(began))
		}
		if left := c.store.Keys(""); !slices.Equal(left, []string{keysOf(name).Last()}) || c.store.Leases() != 0 {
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
			synctest.Wait()
		}
		workers.Wait()
		if time.Since(began) > txn.RetryPause {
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
	withRaces(t, func(t *testing.T, c client) {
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
			if call.Writes() || (call.Method == "Claim" && c.member != nil) {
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
		if _, err := c.module.Take(t.Context(), denied.caller, name, Take{}); !kvstore.Denied(err) {
			t.Errorf("take: %v", err)
		}
		if _, err := denied.tryPut(name, Put{}); !kvstore.Denied(err) {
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
		c.store.Write(txn.Put(k.Of(queueplan.Jobs, 1), []byte("not JSON"), 0), txn.Put(k.Of(queueplan.Jobs, 1)+"-note", nil, 0))
		if claim := c.take(Take{}, 1); claim.Attempts != 1 || c.claimedJob().AttemptsMax != queueplan.AttemptsFallback {
			t.Errorf("%+v, %+v", claim, c.claimedJob())
		}
		claims := 0
		c.as("", func(call memstore.Call) error {
			if call.Method == "Claim" {
				claims++
			}
			return call.Execute()
		}).take(Take{Wait: 20 * time.Second}, 0)
		if claims > 1 {
			t.Errorf("an idle worker has requested %d claims", claims)
		}
	})
}

func TestTake_EndsWhenTheHostStops(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		m, stop := start(t, route.Host{Store: c.store.Store})
		time.AfterFunc(time.Second, stop)
		if _, err := m.Take(t.Context(), c.caller, name, Take{Wait: time.Hour}); err != route.ErrStopping {
			t.Errorf("the waiting worker: %v", err)
		}
		if _, _, err := m.Put(t.Context(), c.caller, name, Put{}.encode(), RequestID{}); c.member == nil && err != route.ErrStopping {
			t.Errorf("a later producer: %v", err)
		}
	})
}

func TestModule_DeliversTheResultsOfRunningWritesWhenItStops(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		stopsMeanwhile := func() client {
			var stop func()
			host := c.as("", func(call memstore.Call) error {
				err := call.Execute()
				if call.Writes() || (err == nil && (call.Method == "Enqueue" || call.Method == "Claim")) {
					go stop()
					time.Sleep(time.Second)
					return call.Context.Err()
				}
				return err
			})
			host.module, stop = start(t, route.Host{Store: c.store.Store})
			return host
		}
		stopsMeanwhile().put(Put{Attempts: 1})
		stopsMeanwhile().take(Take{}, 1)
	})
}

// losesClaims returns a client at another host, which does not receive the responses that have a claim.
func (c client) losesClaims() client {
	return c.atNewHost().as("", func(call memstore.Call) error {
		err := call.Execute()
		if r, ok := call.Response.(*queuepb.ClaimResponse); ok && len(r.Claims) > 0 {
			return rpctypes.ErrGRPCTimeout
		}
		return err
	})
}

func (c client) loseClaim(how Take) {
	c.t.Helper()
	lossy := c.losesClaims()
	if _, err := lossy.module.Take(c.t.Context(), lossy.caller, name, how); !kvstore.Is(err, rpctypes.ErrTimeout) {
		c.t.Fatal(err)
	}
}

func TestTake_RepetitionDeliversALostClaim(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		// The claim is not the first command of its take, because more jobs precede it than one command buries.
		const expired = 50
		for id := range int64(expired) {
			c.put(Put{Attempts: 1})
			c.take(Take{TTL: 5 * time.Second}, id+1)
		}
		time.Sleep(10 * time.Second)
		c.put(Put{Attempts: 1, Body: []byte("job")})
		c.loseClaim(Take{ID: "take"})
		c.put(Put{})

		time.Sleep(TTLDefault - time.Second)
		if known, err := c.module.queue(name).hasClaimed(t.Context(), c.caller.Store, "take"); !known {
			t.Fatalf("the take is unknown: %v", err)
		}
		claim := c.take(Take{ID: "take", IsRepetition: true}, expired+1)
		if claim.Attempts != 1 || string(claim.Body) != "job" {
			t.Errorf("%+v", claim)
		}
		time.Sleep(TTLDefault - time.Second) // the repetition has renewed it
		c.wantCounts(Info{Waiting: 1, Claimed: 1, Dead: expired, Total: expired + 2})
	})
}

func TestTake_RepetitionDeliversAClaimOfATakeThatBeganInAnEarlierFormat(t *testing.T) {
	for _, isRepetition := range []bool{false, true} {
		withMember(t, func(t *testing.T, c client) {
			// Before the format is raised, the take loses a race, or else looks for the record of an earlier attempt.
			c.put(Put{})
			isRaised := false
			host := c.atNewHost().as("", func(call memstore.Call) error {
				switch {
				case call.Method != "Claim":
					return call.Execute()
				case isRaised:
					c.check(call.Execute())
					return rpctypes.ErrGRPCTimeout
				}
				isRaised = true
				c.take(Take{}, 1)
				time.AfterFunc(time.Second, func() { c.put(Put{Attempts: 1}) })
				return errUnknownOption
			})
			how := Take{ID: "take", Wait: 5 * time.Second, IsRepetition: isRepetition}
			if _, err := host.module.Take(t.Context(), host.caller, name, how); !kvstore.Is(err, rpctypes.ErrTimeout) {
				t.Fatal(err)
			}
			c.take(Take{ID: "take", IsRepetition: true}, 2)
		})
	}
}

func TestTake_RepetitionDeliversNoClaimThatHasEnded(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		c.put(Put{})
		c.loseClaim(Take{ID: "take"})
		other := c.takeAfter(TTLDefault, 1)
		c.put(Put{})
		c.take(Take{ID: "take", IsRepetition: true}, 2)
		c.check(c.acknowledge(other))
	})
}

func TestTake_RepetitionEndsAnAttemptThatStillWaits(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		var abandoned sync.WaitGroup
		abandoned.Go(func() { c.atNewHost().take(Take{ID: "take", Wait: time.Hour}, 0) })
		synctest.Wait()
		c.take(Take{ID: "take", IsRepetition: true}, 0)
		c.put(Put{})
		abandoned.Wait()
		c.wantCounts(Info{Waiting: 1, Total: 1})
	})
}

func TestTake_KeepsAClaimThatItsRepetitionHasDelivered(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		c.put(Put{})
		ctx, leave := context.WithCancel(t.Context())
		var delivered *Claim
		slow := c.atNewHost().as("", func(call memstore.Call) error {
			err := call.Execute()
			if call.Method == "Claim" {
				leave()
				delivered = c.take(Take{ID: "take", IsRepetition: true}, 1)
			}
			return err
		})
		if _, err := slow.module.Take(ctx, slow.caller, name, Take{ID: "take"}); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		c.check(c.acknowledge(delivered))
	})
}

func TestTake_UnmarkedRepetitionGetsTheClaimOfAnAttemptThatStillWaits(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		var abandoned sync.WaitGroup
		defer abandoned.Wait()
		abandoned.Go(func() { c.take(Take{ID: "take", Wait: time.Hour}, 1) })
		synctest.Wait()
		time.AfterFunc(time.Second, func() { c.put(Put{}) })
		if claim, err := c.module.takeUnmarked(t.Context(), c.caller, name, Take{ID: "take", Wait: 5 * time.Second}); claim == nil {
			t.Errorf("the claim is lost: %v", err)
		}
	})
}

func TestTake_RepetitionOfAnIdleWorkerNeedsNoLease(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		c.as("", func(call memstore.Call) error {
			if call.Method == "LeaseGrant" {
				return rpctypes.ErrGRPCNoSpace
			}
			return call.Execute()
		}).take(Take{ID: "take", IsRepetition: true, Wait: time.Second}, 0)
	})
}

func TestTake_OneJobWakesOneOfManyWorkers(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		var claims, taken atomic.Int64
		slow := c.as("", func(call memstore.Call) error {
			if call.Method == "Claim" {
				claims.Add(1)
				time.Sleep(time.Second)
			}
			return call.Execute()
		})
		var workers sync.WaitGroup
		for range 200 {
			workers.Go(func() {
				if claim, _ := slow.module.Take(t.Context(), slow.caller, name, Take{Wait: 20 * time.Second}); claim != nil {
					taken.Add(1)
				}
			})
		}
		synctest.Wait()
		c.put(Put{})
		workers.Wait()
		if claims.Load() != 1 || taken.Load() != 1 {
			t.Errorf("%d commands have claimed %d jobs", claims.Load(), taken.Load())
		}
	})
}

func TestTake_ClaimsBehindManyExpiredJobs(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		const expired = 50
		for id := range int64(expired) {
			c.put(Put{Attempts: 1})
			c.take(Take{TTL: 5 * time.Second}, id+1)
		}
		c.put(Put{})
		c.put(Put{})
		time.Sleep(10 * time.Second)
		c.take(Take{}, expired+1)
		c.take(Take{}, expired+2)
		c.wantCounts(Info{Claimed: 2, Dead: expired, Total: expired + 2})
	})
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
