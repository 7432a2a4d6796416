package httpapi

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestRollouts_OutlastTheirRequestButNotTheirMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, ro := memstore.New(t), newRollouts()
		var member, agents sync.WaitGroup
		t.Cleanup(agents.Wait)
		running, stop := context.WithCancel(t.Context())
		defer stop()
		member.Go(func() { ro.run(running) })
		folder := func(i int) publisher.Folder {
			return publisher.Folder{Store: store.Store, Prefix: fmt.Sprintf("/%d/", i), Timeout: time.Second}
		}
		start := func(f publisher.Folder) error {
			accept := subscriber.Handler{Apply: func(context.Context, release.Content) error { return nil }}
			agents.Go(func() { _ = subscriber.Follow(t.Context(), f.Folder, release.Machine{Name: "m"}, accept) })
			synctest.Wait()
			request, end := context.WithCancel(t.Context())
			defer end()
			p, err := f.PlanEdit(request, publisher.Edit{Key: []byte(f.Prefix + "a"), Message: "why"})
			if err == nil {
				p.Stages, err = publisher.ParseStages("1:manual", 0)
			}
			if err == nil {
				p.Limit = time.Minute
				_, err = ro.start(request, f, p)
			}
			return err
		}
		wantAfterTTL := func(status release.Status) {
			t.Helper()
			time.Sleep(publisher.LockTTL + time.Second)
			if h, err := folder(0).List(t.Context()); err != nil || h.Releases[0].Status != status {
				t.Fatalf("got %+v and %v, want the status %s", h, err, status)
			}
		}

		for i := range rolloutsMax {
			if err := start(folder(i)); err != nil {
				t.Fatal(err)
			}
		}
		if err := start(folder(rolloutsMax)); err == nil || !strings.Contains(err.Error(), "already runs") {
			t.Errorf("a rollout above the limit has returned %v", err)
		}
		for i := range rolloutsPerUser + 1 {
			f := folder(100 + i)
			f.Store.User = "another"
			if err := start(f); (err == nil) != (i < rolloutsPerUser) {
				t.Errorf("rollout %d of another user has returned %v", i+1, err)
			}
		}
		wantAfterTTL(release.Running)

		began := time.Now()
		stop()
		member.Wait()
		if took := time.Since(began); took > time.Second {
			t.Errorf("the rollouts have delayed the shutdown by %v", took)
		}
		wantAfterTTL(release.Interrupted)
	})
}
