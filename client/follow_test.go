package client_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/port"
	"github.com/kvorum/kvorum/test/wait"
)

type config struct{ Pool int }

type options = client.FollowOptions[config]

// cachedPool returns what a program starts with during an outage, or -1 if it cannot start.
func cachedPool(t *testing.T, prefix, file string) int {
	c := must(client.New(client.Config{Endpoints: []string{port.Free(t)}}))
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	f, err := client.Follow(ctx, c, prefix, &options{CacheFile: file})
	if err != nil {
		wantError(t, err, context.DeadlineExceeded)
		return -1
	}
	return f.Get().Pool
}

func TestFollow_KeepsTheLastAcceptedValue(t *testing.T) {
	cluster, c := start(t)
	ctx, rejected := t.Context(), make(chan struct{}, 100)
	errNegative := errors.New("the pool must not be negative")
	o := &options{Defaults: config{7}, CacheFile: filepath.Join(t.TempDir(), "new", "cache"), Apply: func(v config) error {
		if v.Pool >= 0 {
			return nil
		}
		rejected <- struct{}{}
		return errNegative
	}}
	f := must(client.Follow(ctx, c, "/c/", o))
	want := func(when string, pool int) {
		t.Helper()
		if got := f.Get().Pool; got != pool {
			t.Errorf("%s: got %d, want %d", when, got, pool)
		}
	}
	want("without keys", 7)
	must(c.Put(ctx, "/c/pool", "1"))
	wait.For(t, "the change", func() bool { return f.Get().Pool == 1 })
	must(c.Put(ctx, "/c/pool", "-1"))
	<-rejected
	f.Close()
	want("after a rejection", 1)

	_, err := client.Follow(ctx, c, "/c/", &options{Apply: o.Apply})
	wantError(t, err, errNegative)
	f = must(client.Follow(ctx, c, "/c/", o))
	f.Close()
	want("after a start with rejected keys", 1)

	cluster.Kill(0)
	f = must(client.Follow(ctx, connect(t, cluster, "root", "pw"), "/c/", o))
	want("after a start during an outage", 1)
	cluster.Restart(0)
	must(c.Put(ctx, "/c/pool", "2"))
	wait.For(t, "the change after the outage", func() bool { return f.Get().Pool == 2 })
}

func TestFollow_ReadsOnlyItsOwnIntactCache(t *testing.T) {
	t.Parallel()
	const stored = `{"prefix":"L2Mv","keys":[["cG9vbA==","NQ=="]]}`                                                   // written by 0.6.0
	const withHistory = `{"prefix":"L2Mv","keys":[["cG9vbA==","NQ=="]],"history":"58491c395d5bbac187d0d6b4e08f04c1"}` // by 0.7.0
	file := filepath.Join(t.TempDir(), "cache")
	for _, c := range []struct {
		prefix, text string
		want         int
	}{{"/c/", stored, 5}, {"/c/", withHistory, 5}, {"/other/", stored, -1}, {"/c/", stored[:30], -1}, {"/c/", "", -1}} {
		wantError(t, os.WriteFile(file, []byte(c.text), 0o600), nil)
		if got := cachedPool(t, c.prefix, file); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestFollow_KeepsItsCacheAtAnotherEmptyStore(t *testing.T) {
	_, c := start(t)
	ctx, o := t.Context(), &options{Defaults: config{7}, CacheFile: filepath.Join(t.TempDir(), "cache")}
	startAt := func(c *client.Client) int {
		f := must(client.Follow(ctx, c, "/kept/", o))
		defer f.Close()
		pool := f.Get().Pool
		if pool != o.Defaults.Pool {
			wait.For(t, "the cache", func() bool { return cachedPool(t, "/kept/", o.CacheFile) == pool })
		}
		return pool
	}
	must(c.Put(ctx, "/kept/pool", "1"))
	startAt(c)
	other := must(client.NewFromEnv())
	defer other.Close()
	if got := startAt(other); got != 1 {
		t.Errorf("at another store, got %d", got)
	}
	must(c.Delete(ctx, "/kept/pool"))
	if got := startAt(c); got != 7 {
		t.Errorf("after a deletion, got %d", got)
	}
}

func TestFollow_TakesPartInRollouts(t *testing.T) {
	testenv.Full(t)
	cluster, c := start(t)
	kvorum := func(input, line string) (string, error) {
		cmd := exec.Command(process.Binary(t), append(strings.Fields(line), "--user=root:pw", "--endpoints", cluster.Endpoints()[0])...)
		cmd.Stdin = strings.NewReader(input)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	must(kvorum("pool: 1", "apply - /c/ --message first"))

	file := filepath.Join(t.TempDir(), "cache")
	var early, late []int // the values that two machines have applied
	canary := must(client.Follow(t.Context(), c, "/c/", &options{
		Machine: "m2", Tags: []string{"canary"}, CacheFile: file,
		Apply: func(v config) error { early = append(early, v.Pool); return nil },
		Health: func(context.Context) error {
			if early[len(early)-1] != 13 {
				return nil
			}
			if got := cachedPool(t, "/c/", file); got != 1 {
				t.Errorf("during a rollout, the cache has %d", got)
			}
			return errors.New("out of connections")
		},
	}))
	other := must(client.Follow(t.Context(), c, "/c/", &options{
		Machine: "m1", Apply: func(v config) error { late = append(late, v.Pool); return nil },
	}))
	awaitReports := func() {
		wait.For(t, "both reports", func() bool { return strings.Count(must(kvorum("", "machines")), " current") == 2 })
	}

	const rollout = "apply - /c/ --message next --stages tag=canary,100% --observe 100ms"
	for value, want := range map[string]string{"many": "is not a valid int", "13": "out of connections"} {
		awaitReports()
		if out, err := kvorum("pool: "+value, rollout); err == nil || !strings.Contains(out, want) {
			t.Errorf("the rollout of %s: %v\n%s", value, err, out)
		}
		wait.For(t, "the rollback", func() bool { return canary.Get().Pool == 1 })
	}
	awaitReports()
	if out, err := kvorum("pool: 2", rollout); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	wait.For(t, "the release to be cached", func() bool { return cachedPool(t, "/c/", file) == 2 })
	canary.Close()
	other.Close()
	if !slices.Equal(slices.Compact(early), []int{1, 13, 1, 2}) || !slices.Equal(late, []int{1, 2}) {
		t.Errorf("the canary has applied %v, and the other machine %v", early, late)
	}
}

func TestFollow_ReturnsIfTheFirstApplyBlocks(t *testing.T) {
	_, c := start(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	blocked, release := context.WithTimeout(t.Context(), time.Minute)
	defer release()
	_, err := client.Follow(ctx, c, "/blocked/", &options{Apply: func(config) error {
		cancel()
		<-blocked.Done()
		return nil
	}})
	wantError(t, err, context.Canceled)
}
