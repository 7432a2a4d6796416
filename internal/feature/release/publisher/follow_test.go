package publisher

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/poll"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// run follows the folder until the test ends, and returns the function that shows the last content.
func (f fixture) run(h subscriber.Handler) func() string {
	var last atomic.Value
	last.Store("nothing")
	apply := h.Apply
	h.Apply = func(ctx context.Context, c release.Content) error {
		last.Store(show(c.Keys))
		if apply == nil {
			return nil
		}
		return apply(ctx, c)
	}
	var wg sync.WaitGroup
	f.t.Cleanup(wg.Wait)
	wg.Go(func() { _ = subscriber.Follow(f.t.Context(), f.shared(), release.Machine{Name: "m"}, h) })
	time.Sleep(time.Second)
	return func() string { return last.Load().(string) }
}

func TestFollow_OutlastsAHealthCheckThatIgnoresItsContext(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		var hangs atomic.Bool
		slow := make(chan error, 10)
		content := f.run(subscriber.Handler{HealthTimeout: 10 * time.Second, Slow: func(err error) { slow <- err }, Health: func(context.Context) error {
			if hangs.Swap(false) {
				<-t.Context().Done()
			}
			return nil
		}})
		hangs.Store(true)
		wantError(t, f.start("a=2", "1")(), "timed out after 10s")
		equal(t, content(), "a=1")
		wantError(t, <-slow, "ignores the end of its context")
	})
}

func TestFollow_LetsASlowHealthCheckFinishUnlessItDelaysNewerContent(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish("a=1")
		accepted := make(chan string, 10)
		content := f.run(subscriber.Handler{Accepted: func(c release.Content) { accepted <- show(c.Keys) }, Health: func(ctx context.Context) error {
			pause.For(ctx, 2*subscriber.SlowHealth)
			return ctx.Err()
		}})
		time.Sleep(time.Minute)
		equal(t, len(accepted) > 0, true)

		end := f.start("a=2", "1")
		f.store.Write(txn.Put("/c/b", []byte("edit"), 0))
		time.Sleep(subscriber.SlowHealth)
		equal(t, content(), "a=2 b=edit")
		must(t, end()) // the canceled check is no failure
	})
}

func TestFollow_ReportsACanceledCallbackOnlyIfTheProgramKeepsRunning(t *testing.T) {
	for _, tt := range []struct {
		callback string
		stops    bool
		err      error
	}{
		{"Apply", true, context.Canceled}, {"Health", true, context.Canceled},
		{"Health", true, status.FromContextError(context.Canceled).Err()},
		{"Apply", false, context.Canceled}, {"Health", false, context.Canceled},
	} {
		withFolder(t, func(t *testing.T, f fixture) {
			f.publish("a=1")
			var isCanceled atomic.Bool
			result := func(callback string) error {
				if callback == tt.callback && isCanceled.Load() {
					return fmt.Errorf("ping: %w", tt.err)
				}
				return nil
			}
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			go func() {
				_ = subscriber.Follow(ctx, f.shared(), release.Machine{Name: "m"}, subscriber.Handler{
					Apply:  func(context.Context, release.Content) error { return result("Apply") },
					Health: func(context.Context) error { return result("Health") },
				})
			}()
			time.Sleep(time.Second)

			isCanceled.Store(true)
			end := f.start("a=2", "1")
			if !tt.stops {
				wantError(t, end(), "ping: context canceled")
				return
			}
			time.Sleep(2 * time.Second) // its other parts finish their work
			stop()
			time.Sleep(time.Second)
			restarted := f.follow("m")
			must(t, end())
			equal(t, strings.HasSuffix(restarted.history(), "a=2"), true)
		})
	}
}

func TestFollow_ReportsAnApplyThatOutlastsItsDeadline(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.run(subscriber.Handler{Apply: func(ctx context.Context, _ release.Content) error {
			<-ctx.Done()
			time.Sleep(time.Minute) // as a function without a context would
			return nil
		}})
		for _, want := range []string{"the update has not finished within 1m0s", ""} {
			time.Sleep(subscriber.DefaultApplyTimeout)
			roster, err := f.roster(t.Context())
			must(t, err)
			equal(t, roster.Machines()[0].Error, want)
		}
	})
}

// The store of these tests has no history ID, so only its history can show that the keys of a cache were deleted.
func TestFollow_EmptiesKeptKeysOnlyAfterADeletion(t *testing.T) {
	for deleted, want := range map[bool]string{false: "nothing", true: ""} {
		withFolder(t, func(t *testing.T, f fixture) {
			if deleted {
				f.store.Write(txn.Put("/c/a", nil, 0))
				f.store.Write(txn.Delete("/c/a"))
			}
			var withheld atomic.Bool
			kept := release.Content{Keys: map[string][]byte{"a": nil}}
			content := f.run(subscriber.Handler{Kept: kept, Withheld: func(err error) { withheld.Store(errors.Is(err, release.ErrEmptyStore)) }})
			equal(t, content(), want)
			equal(t, withheld.Load(), !deleted)
		})
	}
}

func TestFollow_ReturnsFromACandidateToTheKeysOfAnEarlierProcess(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		content := f.run(subscriber.Handler{Kept: release.Content{Keys: map[string][]byte{"a": []byte("cached")}}})
		end := f.start("a=2", "1:1h")
		equal(t, content(), "a=2")
		_, err := f.Abort(t.Context(), "bob", 0)
		must(t, err)
		wantError(t, end(), "bob")
		equal(t, content(), "a=cached")
	})
}

func TestPolls_UseVersionsOfFiveFieldsWithAnOptionalDigest(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.store.Write(txn.Put("/c/a", nil, 0))
		polls, p := poll.NewPolls(route.Host{}, 1<<20), poll.Poll{Machine: release.Machine{Name: "m"}}
		r, err := polls.Do(t.Context(), f.shared(), p)
		must(t, err)
		version := r.Version
		equal(t, strings.Count(version, "."), 4) // 0.11.0 rejects any other number of fields

		p.Version, p.Wait = "2.1.0.0.0", time.Minute // without a digest
		began := time.Now()
		r, err = polls.Do(t.Context(), f.shared(), p)
		must(t, err)
		equal(t, r.Version, p.Version)
		equal(t, time.Since(began), time.Minute)
	})
}
