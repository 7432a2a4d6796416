package longpoll

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// polled is a store with Polls whose results are the keys and values as text.
type polled struct {
	*memstore.Store
	polls           *Polls[string]
	client          kvstore.Store
	watches, builds atomic.Int64
}

func newPolled(t *testing.T) *polled {
	p := &polled{Store: memstore.New(t)}
	p.client = p.Client(func(c memstore.Call) error {
		if c.Method == "Watch" {
			p.watches.Add(1)
		}
		return c.Execute()
	})
	p.polls = NewPolls(route.Host{}, 0, func(_ string, kvs []*mvccpb.KeyValue) (text string) {
		p.builds.Add(1)
		for _, kv := range kvs {
			text += fmt.Sprintf("%s=%s ", kv.Key, kv.Value)
		}
		return text
	})
	return p
}

func (p *polled) set(key, value string) int64 {
	put := &pb.PutRequest{Key: []byte(key), Value: []byte(value)}
	return p.Write(&pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
}

func (p *polled) remove(key string) int64 {
	deletion := &pb.DeleteRangeRequest{Key: []byte(key)}
	return p.Write(&pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: deletion}})
}

func pollOf(prefix string, since int64) Poll {
	return Poll{Key: prefix, End: clientv3.GetPrefixRangeEnd(prefix), Since: since, Wait: time.Minute}
}

func TestPolls_ShareOneWatchAndOneResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPolled(t)
		since := p.set("a/k", "old")
		first, leave := context.WithCancel(t.Context())
		var polls sync.WaitGroup
		polls.Go(func() { _, _, _ = p.polls.Do(first, p.client, pollOf("a/", since)) })
		synctest.Wait()
		for range 200 {
			polls.Go(func() {
				text, revision, err := p.polls.Do(t.Context(), p.client, pollOf("a/", since))
				if text != "a/k=new " || revision != since+2 || err != nil {
					t.Errorf("%q at revision %d: %v", text, revision, err)
				}
			})
		}
		synctest.Wait()
		leave() // the poll that has started the watch
		p.set("other", "")
		synctest.Wait()
		began := time.Now()
		p.set("a/k", "new")
		polls.Wait()
		if p.watches.Load() != 1 || p.builds.Load() != 1 || time.Since(began) > 0 {
			t.Errorf("%d watches and %d results, after %v", p.watches.Load(), p.builds.Load(), time.Since(began))
		}
		time.Sleep(resultLife)
		synctest.Wait()
		if results := p.polls.results; len(results.byKey) > 0 || results.bytes != 0 || len(p.polls.watches) > 0 {
			t.Errorf("%d results of %d bytes and %d watches are left", len(results.byKey), results.bytes, len(p.polls.watches))
		}
	})
}

func TestPolls_NeverShareAnOutdatedOrForbiddenResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPolled(t)
		want := func(since int64, text string, revision int64, after time.Duration) {
			t.Helper()
			began := time.Now()
			got, at, err := p.polls.Do(t.Context(), p.client, pollOf("a/", since))
			if got != text || at != revision || time.Since(began) != after || err != nil {
				t.Errorf("since %d: %q at revision %d after %v: %v", since, got, at, time.Since(began), err)
			}
		}
		first := p.set("a/1", "x")
		want(0, "a/1=x ", first, 0)
		want(0, "a/1=x ", p.set("other", ""), 0)
		if p.builds.Load() != 1 {
			t.Errorf("%d results of the same keys", p.builds.Load())
		}
		both := p.set("a/2", "y")
		want(first, "a/1=x a/2=y ", both, 0)
		last := p.remove("a/2")
		want(both, "a/1=x ", last, 0)
		want(last+100, "a/1=x ", last, 0) // after a restore

		denied := p.Client(func(memstore.Call) error { return rpctypes.ErrGRPCPermissionDenied })
		for _, since := range []int64{0, last} {
			if text, _, err := p.polls.Do(t.Context(), denied, pollOf("a/", since)); text != "" || !kvstore.Denied(err) {
				t.Errorf("without the permission: %q, %v", text, err)
			}
		}
		want(last, "a/1=x ", last, time.Minute)
	})
}

func TestPolls_LimitTheirWatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPolled(t)
		since := p.set("k", "")
		var polls sync.WaitGroup
		defer polls.Wait()
		for i := range 2 * watchesMin {
			polls.Go(func() {
				if _, _, err := p.polls.Do(t.Context(), p.client, pollOf(fmt.Sprint(i/2, "/"), since)); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		_, _, err := p.polls.Do(t.Context(), p.client, pollOf("surplus/", since))
		if e := (*kvstore.Error)(nil); !errors.As(err, &e) || e.Status != http.StatusTooManyRequests || e.Exceeded != "polled-ranges" {
			t.Errorf("a surplus poll: %v", err)
		}
		if _, _, err := p.polls.Do(t.Context(), p.client, pollOf("surplus/", 0)); err != nil {
			t.Errorf("a read: %v", err)
		}
		other := p.client
		other.User = "another user"
		if _, _, err := p.polls.Do(t.Context(), other, pollOf("surplus/", since)); err != nil {
			t.Errorf("the first poll of another user: %v", err)
		}
	})
}
