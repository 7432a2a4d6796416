package publisher

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// A fixture is the folder /c/ in an empty store, with a simulated clock.
type fixture struct {
	Folder
	t     *testing.T
	store *memstore.Store
}

func withFolder(t *testing.T, test func(*testing.T, fixture)) {
	synctest.Test(t, func(t *testing.T) {
		s := memstore.New(t)
		test(t, fixture{Folder{Store: s.Store, Prefix: "/c/", Timeout: time.Second}, t, s})
	})
}

// shared returns the folder for subscribers and polls.
func (f fixture) shared() release.Folder { return f.Folder.Folder }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got the error %v, want %q", err, text)
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %.300s, want %.300s", fmt.Sprint(got), fmt.Sprint(want))
	}
}

// show returns values in the form "a=1 b=2".
func show(values map[string][]byte) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		pairs = append(pairs, name+"="+string(values[name]))
	}
	return strings.Join(pairs, " ")
}

func (f fixture) content() string {
	kvs, _, err := f.Read(f.t.Context(), f.Prefix)
	must(f.t, err)
	values := map[string][]byte{}
	for _, pair := range kvs {
		values[string(pair.Key[len(f.Prefix):])] = pair.Value
	}
	return show(values)
}

// propose plans to replace the folder with content in the form of show.
func (f fixture) propose(content, stages string) Proposal {
	values := map[string][]byte{}
	for _, pair := range strings.Fields(content) {
		name, value, _ := strings.Cut(pair, "=")
		values[name] = []byte(value)
	}
	kvs, revision, err := f.Read(f.t.Context(), f.Prefix)
	must(f.t, err)
	m, err := f.PlanDocument(f.t.Context(), folder.Document{Folder: folder.Of(values)}, f.targetOf(kvs, nil), plan.ApplyOptions{Prune: true})
	must(f.t, err)
	p := Proposal{
		Changes: m.Changes, LeftOut: m.LeftOut, Merge: m.Merge, Revision: revision, Author: "alice", Message: "why", Limit: time.Minute,
	}
	if stages != "" {
		p.Stages, err = ParseStages(stages, 5*time.Second)
		must(f.t, err)
	}
	return p
}

func (f fixture) publish(content string) Result {
	f.t.Helper()
	r, err := f.Publish(f.t.Context(), f.propose(content, ""))
	must(f.t, errors.Join(err, r.PruneErr))
	return r
}

// start begins a rollout, lets a second pass, and returns a function that waits for its end.
func (f fixture) start(content, stages string) func() error {
	p, done := f.propose(content, stages), make(chan error, 1)
	go func() {
		_, err := f.Publish(f.t.Context(), p)
		done <- err
	}()
	time.Sleep(time.Second)
	return func() error {
		defer time.Sleep(time.Second)
		return <-done
	}
}

func (f fixture) rollBack(number int64) error {
	p, err := f.PlanRollback(f.t.Context(), number)
	if err == nil {
		_, err = f.Publish(f.t.Context(), p)
	}
	return err
}

// statuses returns the statuses of the releases, newest first.
func (f fixture) statuses() string {
	h, err := f.List(f.t.Context())
	must(f.t, err)
	var all []string
	for _, r := range h.Releases {
		all = append(all, string(r.Status))
	}
	return strings.Join(all, " ")
}

// An agent follows the folder. It rejects a=invalid, and becomes unhealthy two seconds after a=sick. After a=fatal, it
// remains unhealthy.
type agent struct {
	mu   sync.Mutex
	seen []string
	stop func()
}

func (a *agent) history() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return strings.Join(a.seen, ",")
}

func (f fixture) follow(name string, tags ...string) *agent {
	a := new(agent)
	var value string
	var since time.Time
	var isDown bool
	ctx, cancel := context.WithCancel(f.t.Context())
	var wg sync.WaitGroup
	f.t.Cleanup(wg.Wait)
	a.stop = func() {
		cancel()
		wg.Wait()
	}
	wg.Go(func() {
		_ = subscriber.Follow(ctx, f.shared(), release.Machine{Name: name, Tags: tags}, subscriber.Handler{
			Apply: func(_ context.Context, c release.Content) error {
				a.mu.Lock()
				defer a.mu.Unlock()
				a.seen, value, since = append(a.seen, show(c.Keys)), string(c.Keys["a"]), time.Now()
				if value == "invalid" {
					return errors.New("a is invalid")
				}
				return nil
			},
			Health: func(context.Context) error {
				if isDown = isDown || value == "fatal"; isDown {
					return errors.New("the service is down")
				}
				if value == "sick" && time.Since(since) >= 2*time.Second {
					return errors.New("a is sick")
				}
				return nil
			},
		})
	})
	synctest.Wait()
	return a
}
