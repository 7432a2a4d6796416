package publisher

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// The two releases change different keys, but their author has seen only one of them.
func TestPublish_RejectsAPlanFromBeforeAnotherRelease(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		stale := f.propose("a=2", "")
		f.publish("a=1 b=1")
		_, err := f.Publish(t.Context(), stale)
		wantError(t, err, "the folder was changed concurrently")
		equal(t, f.content(), "a=1 b=1")
	})
}

func TestPublish_FinishesWritingTheFolderAfterAnInterrupt(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		var pairs []string
		for i := range 200 { // more than fit into one transaction
			pairs = append(pairs, fmt.Sprintf("k%03d=1", i))
		}
		content := strings.Join(pairs, " ")
		p := f.propose(content, "")
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		f.Store = f.store.Client(func(c memstore.Call) error {
			err := c.Execute()
			if _, isTxn := c.Request.(*pb.TxnRequest); isTxn && slices.Contains(f.store.Keys(f.Prefix), "/c/k000") {
				interrupt()
			}
			return err
		})
		_, err := f.Publish(ctx, p)
		must(t, err)
		equal(t, f.content(), content)
	})
}

// The rollout ends before the first renewal of the lock, which would notice the revocation too.
func TestPublish_ChecksItsAuthorAfterTheLastStage(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		f.follow("m")
		var isRevoked atomic.Bool
		p := f.propose("a=2", "1:0s")
		p.Started = func(Result) { isRevoked.Store(true) }
		p.Authorize = func() error {
			if isRevoked.Load() {
				return errors.New("the user was deleted")
			}
			return nil
		}
		_, err := f.Publish(t.Context(), p)
		wantError(t, err, "the user was deleted")
		equal(t, f.content(), "a=1")
	})
}

func TestRollback_ReachesThePreviousReleaseAfterManyFailures(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		f.publish("a=2")
		f.follow("m")
		for range release.Retained {
			_, err := f.Publish(t.Context(), f.propose("a=invalid", "1"))
			wantError(t, err, "a is invalid")
		}
		must(t, f.rollBack(1))
		equal(t, f.content(), "a=1")
	})
}

// Otherwise no machine would have tested the candidate.
func TestRollout_FailsIfAllItsMachinesAreDrained(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		f.follow("m1")
		m2 := f.follow("m2")
		end := f.start("a=2", "1,100%")
		roster, err := f.roster(t.Context())
		must(t, err)
		all := roster.Machines()
		canary := all[slices.IndexFunc(all, func(m machines.Machine) bool { return m.Machine == "m1" })]
		_, err = machines.Client{Store: f.Store, Timeout: f.Timeout}.Drain(t.Context(), services.Drain{Service: machines.Service, ID: canary.ID})
		must(t, err)
		wantError(t, end(), "all selected machines were drained")
		equal(t, m2.history(), "a=1")
	})
}

// A service that crashes under the candidate may be back within the grace, which is meant for its reload.
func TestRollout_GrantsNoGraceAfterACheckHasPassed(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		var release, checks atomic.Int64 // the installed release, and its checks
		r := &subscriber.Subscriber{
			Machine: "m", Failed: func(err error) error { return err }, Reported: func(machines.Report, error, bool) {},
			Targets: []*subscriber.Target{{
				Name: f.Prefix, Prefixes: []string{f.Prefix}, HealthGrace: time.Minute,
				Apply: func(_ context.Context, s *subscriber.Snapshot) (subscriber.Effect, error) {
					isNew := release.Swap(s.Release) != s.Release
					if isNew {
						checks.Store(0)
					}
					return subscriber.Effect{Installed: isNew}, nil
				},
				Health: func(context.Context) error {
					if checks.Add(1)%2 == 1 {
						return fmt.Errorf("check %d fails", checks.Load())
					}
					return nil
				},
				Done: func(*subscriber.Snapshot, error) (time.Duration, error) { return 0, nil },
			}},
		}
		must(t, r.Prepare())
		var running sync.WaitGroup
		running.Go(func() { _ = r.Run(t.Context(), f.Store, f.Timeout) }) // it ends with the test
		t.Cleanup(running.Wait)
		time.Sleep(time.Second)
		wantError(t, f.start("a=2", "1")(), "m: check 3 fails")
	})
}
