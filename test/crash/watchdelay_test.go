//go:build process

package crash

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	clusterclient "github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	connections "github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// TestFailover_DelaysChangesBriefly changes a key 20 times a second while one of three members fails. A delay counts from
// the start of the put, so it includes an election.
func TestFailover_DelaysChangesBriefly(t *testing.T) {
	eachMemberFailure(t, func(t *testing.T, c *cluster, victim *clusterMember, fail func() func()) {
		var running sync.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		changes := &changeLog{t: t, kv: c.clusterClient(), delays: map[string]time.Duration{}}
		changes.put()

		// HTTP clients begin with the victim. The others choose at random, so there are several of each.
		endpoints := []string{victim.addr, c.others(victim)[0].addr, c.others(victim)[1].addr}
		for range 6 {
			own, err := clusterclient.New(clusterclient.Config{Endpoints: endpoints})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { own.Close() })
			proxy := c.proxy()
			plain := apiclient.New(apiclient.Options{Endpoints: []apiclient.Endpoint{{Network: "tcp", Address: proxy}}})
			t.Cleanup(plain.Close)
			changes.follow(own, "Follow")
			running.Go(changes.watch(ctx, own, "watch"))
			running.Go(changes.watch(clientv3.WithRequireLeader(ctx), own, "watch that requires a leader"))
			running.Go(changes.watch(ctx, client(t, proxy), "watch through a proxy"))
			running.Go(changes.poll(ctx, connections.Of(own.Etcd()).API, "long poll"))
			running.Go(changes.poll(ctx, plain, "long poll through a proxy"))
		}
		wait.For(t, "the first value", changes.delivered)

		undo := fail()
		defer undo()
		for began := time.Now(); time.Since(began) < 10*time.Second; {
			changes.put()
			pause.For(ctx, 50*time.Millisecond)
		}
		wait.For(t, "the last value", changes.delivered)
		for _, kind := range slices.Sorted(maps.Keys(changes.delays)) {
			t.Logf("%s: %.1f s", kind, changes.delays[kind].Seconds())
			if limit := 3 * time.Second; changes.delays[kind] >= limit {
				t.Errorf("%s: the delay exceeds %v", kind, limit)
			}
		}
	})
}

// changeLog writes 0, 1, 2 and so on to the key /c/n, and measures when observers see the values.
type changeLog struct {
	t  *testing.T
	kv clientv3.KV

	mu     sync.Mutex
	sent   []time.Time              // by value
	unseen []int                    // by observer: the first value that it has not seen
	delays map[string]time.Duration // the longest, by kind of observer
}

func (l *changeLog) put() {
	l.mu.Lock()
	value := len(l.sent)
	l.sent = append(l.sent, time.Now())
	l.mu.Unlock()
	if _, err := l.kv.Put(l.t.Context(), "/c/n", strconv.Itoa(value)); err != nil {
		l.t.Fatal(err)
	}
}

func (l *changeLog) delivered() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Min(l.unseen) == len(l.sent)
}

// observer adds an observer. If it is exact, it must see each value once.
func (l *changeLog) observer(kind string, exact bool) (see func(text string)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := len(l.unseen)
	l.unseen = append(l.unseen, 0)
	return func(text string) {
		l.mu.Lock()
		defer l.mu.Unlock()
		value, _ := strconv.Atoi(text)
		next := l.unseen[i]
		if exact && value != next {
			l.t.Errorf("%s: got %d, want %d", kind, value, next)
		}
		if next > 0 && value >= next {
			l.delays[kind] = max(l.delays[kind], time.Since(l.sent[next]))
		}
		l.unseen[i] = value + 1
	}
}

func (l *changeLog) follow(c *clusterclient.Client, kind string) {
	see := l.observer(kind, false)
	o := &clusterclient.FollowOptions[map[string]string]{Apply: func(keys map[string]string) error { see(keys["n"]); return nil }}
	if _, err := clusterclient.Follow(l.t.Context(), c, "/c/", o); err != nil {
		l.t.Fatal(err)
	}
}

func (l *changeLog) watch(ctx context.Context, w clientv3.Watcher, kind string) (run func()) {
	see := l.observer(kind, true)
	return func() {
		for r := range w.Watch(ctx, "/c/n", clientv3.WithRev(1)) {
			for _, e := range r.Events {
				see(string(e.Kv.Value))
			}
		}
	}
}

func (l *changeLog) poll(ctx context.Context, api *apiclient.Client, kind string) (run func()) {
	see := l.observer(kind, false)
	return func() {
		var retry pause.Backoff
		for query := (url.Values{"prefix": {"/c/"}, "wait": {"10m"}}); ctx.Err() == nil; {
			folder, err := apiclient.Call[apiclient.Folder](ctx, api, apiclient.Request{Path: "folder", Query: query})
			if err != nil {
				retry.Wait(ctx)
				continue
			}
			see(folder.Keys["n"])
			query.Set("since", fmt.Sprint(folder.Revision))
		}
	}
}
