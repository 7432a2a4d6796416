package client_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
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

// The sample has the format of commit 709e6f31, which every later version must read.
func TestFollow_KeepsACachedReleaseAtAStoreWithOtherKeys(t *testing.T) {
	const history = `"history":"58491c395d5bbac187d0d6b4e08f04c1"`
	const sample = `{"prefix":"L2Mv","keys":[["cG9vbA==","NQ=="]],` + history + `,"release":{` + history + `,"keys":[3887932848]}}`
	_, c := start(t)
	o := &options{Defaults: config{7}, CacheFile: filepath.Join(t.TempDir(), "cache")}
	wantError(t, os.WriteFile(o.CacheFile, []byte(sample), 0o600), nil)
	must(c.Put(t.Context(), "/c/stray", "1"))
	f := must(client.Follow(t.Context(), c, "/c/", o))
	defer f.Close()
	if got := f.Get().Pool; got != 5 {
		t.Errorf("got %d", got)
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

func TestClose_LeavesTheReportDuringAPanic(t *testing.T) {
	cluster, observer := start(t)
	for name, end := range map[string]func(*client.Client, *client.Folder[config]){
		"client": func(c *client.Client, _ *client.Folder[config]) { defer c.Close(); panic("bad value") },
		"folder": func(_ *client.Client, f *client.Folder[config]) { defer f.Close(); panic("bad value") },
	} {
		c, prefix := connect(t, cluster, "root", "pw"), "/"+name+"/"
		f := must(client.Follow(t.Context(), c, prefix, &options{Machine: name}))
		func() {
			defer func() { _ = recover() }()
			end(c, f)
		}()
		if must(observer.Get(t.Context(), "/kvorum/reports/"+prefix, clientv3.WithPrefix())).Count == 0 {
			t.Errorf("Close of the %s has withdrawn the report", name)
		}
	}
}
