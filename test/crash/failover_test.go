//go:build process

package crash

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	clusterclient "github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/linear"
	"github.com/kvorum/kvorum/internal/testenv/network"
)

func (c *cluster) addresses() (all []string) {
	for _, m := range c.members {
		all = append(all, m.addr)
	}
	return all
}

// clusterClient returns kvorum's own client, which sets request IDs.
func (c *cluster) clusterClient() clientv3.KV {
	own, err := clusterclient.New(clusterclient.Config{Endpoints: c.addresses()})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { own.Close() })
	return own
}

// proxy starts a proxy for all members, and returns its address once it serves.
func (c *cluster) proxy() string {
	addr, p := proxied(c.t, strings.Join(c.addresses(), ","))
	p.AwaitOutput(c.t, "connected to members")
	return addr
}

// eachMemberFailure runs a test with three members, of which the leader or a follower is killed, frozen or cut off when the
// test calls fail.
func eachMemberFailure(t *testing.T, test func(t *testing.T, c *cluster, victim *clusterMember, fail func() (undo func()))) {
	testenv.Campaign(t)
	faults := map[string]func(*cluster, *clusterMember) (undo func()){
		"killed": func(c *cluster, m *clusterMember) func() { return c.killed(m) },
		"frozen": func(_ *cluster, m *clusterMember) func() { return paused(m) },
		"cut off": func(c *cluster, m *clusterMember) func() {
			links := slices.Concat(c.around(m))
			c.network.Set(network.Fault{Hold: true}, links...)
			return func() { c.network.Set(network.Fault{}, links...) }
		},
	}
	for _, role := range []string{"leader", "follower"} {
		for name, inject := range faults {
			t.Run(role+" "+name, func(t *testing.T) {
				c := &cluster{t: t, network: network.New()}
				c.bootstrap(3)
				c.position(c.members[0])
				victim := c.leader()
				if role == "follower" {
					victim = c.others(victim)[0]
				}
				test(t, c, victim, func() func() { return inject(c, victim) })
			})
		}
	}
}

// TestFailover_FailsNoWrite makes 100 puts a second with package client, and as many with etcd's client through a proxy,
// while one of three members fails. Further writers increment counters and compare-and-swap.
func TestFailover_FailsNoWrite(t *testing.T) {
	const outage = 10 * time.Second // long enough for the member to return thousands of entries behind
	eachMemberFailure(t, func(t *testing.T, c *cluster, victim *clusterMember, fail func() func()) {
		writers := []*steadyWriter{{t: t, name: "client", kv: c.clusterClient()}, {t: t, name: "proxy", kv: client(t, c.proxy())}}
		var running sync.WaitGroup
		defer running.Wait()
		for _, w := range writers {
			running.Go(func() { w.run(outage + 2*time.Second) })
		}
		<-time.After(time.Second)
		undo := fail()
		<-time.After(outage)
		undo()
		running.Wait()
		victim.ready(t, victim.client)
		c.wantEqual()
		for _, w := range writers {
			w.verify()
		}
	})
}

// steadyWriter writes below the prefix name. It never retries.
type steadyWriter struct {
	t     *testing.T
	name  string
	kv    clientv3.KV
	began time.Time

	mu      sync.Mutex
	history []linear.Operation
}

func (w *steadyWriter) run(duration time.Duration) {
	w.began = time.Now()
	var calls sync.WaitGroup
	for i := range 3 {
		calls.Go(func() {
			for n, seen := 0, ""; time.Since(w.began) < duration; n++ {
				w.write(linear.Operation{Client: i, Kind: linear.Increment, Key: w.name + "/counter"})
				seen = w.write(linear.Operation{Client: i, Kind: linear.Swap, Key: w.name + "/register", Old: seen, Value: fmt.Sprint(i, n)})
			}
		})
	}
	for due := time.Duration(0); due < duration; due += 10 * time.Millisecond {
		<-time.After(time.Until(w.began.Add(due)))
		calls.Go(func() { w.write(linear.Operation{Kind: linear.Put, Key: fmt.Sprint(w.name, "/", due), Value: "v"}) })
	}
	calls.Wait()
}

// write executes and records an operation, and returns the value that its key has afterwards.
func (w *steadyWriter) write(o linear.Operation) (value string) {
	ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
	defer cancel()
	op := clientv3.OpPut(o.Key, o.Value, clientv3.WithPrevKV())
	if o.Kind == linear.Swap {
		holds := clientv3.Compare(clientv3.Value(o.Key), "=", o.Old)
		if o.Old == "" {
			holds = clientv3.Compare(clientv3.Version(o.Key), "=", 0)
		}
		op = clientv3.OpTxn([]clientv3.Cmp{holds}, []clientv3.Op{op}, []clientv3.Op{clientv3.OpGet(o.Key)})
	}
	o.Call, value = time.Since(w.began), o.Value
	r, err := w.kv.Do(ctx, op)
	o.Return, o.Unknown = time.Since(w.began), err != nil
	switch {
	case err != nil:
		w.t.Errorf("%v: %v", o, err)
	case o.Kind != linear.Swap:
		o.Revision, o.Count = r.Put().Header.Revision, r.Put().PrevKv.GetVersion()+1
	default:
		o.Revision, o.Done = r.Txn().Header.Revision, r.Txn().Succeeded
		for _, pair := range r.Txn().Responses[0].GetResponseRange().GetKvs() {
			value = string(pair.Value)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.history = append(w.history, o)
	return value
}

// verify checks that the history is linearizable, and that each key has one version for each acknowledged write.
func (w *steadyWriter) verify() {
	writes, puts, failed, slowest := map[string]int64{}, 0, 0, time.Duration(0)
	for _, o := range w.history {
		slowest = max(slowest, o.Return-o.Call)
		if o.Kind == linear.Put {
			puts++
		}
		if o.Unknown {
			failed++
		} else if o.Kind != linear.Swap || o.Done {
			writes[o.Key]++
		}
	}
	w.t.Logf("%s: %d puts and %d other writes, %d failed, the slowest took %.1f s",
		w.name, puts, len(w.history)-puts, failed, slowest.Seconds())
	stored, err := w.kv.Get(w.t.Context(), w.name+"/", clientv3.WithPrefix())
	if err != nil {
		w.t.Fatal(err)
	}
	if len(stored.Kvs) != len(writes) {
		w.t.Errorf("%s: %d keys exist, want %d", w.name, len(stored.Kvs), len(writes))
	}
	for _, pair := range stored.Kvs {
		if want := writes[string(pair.Key)]; pair.Version != want {
			w.t.Errorf("%s was written %d times, want %d", pair.Key, pair.Version, want)
		}
	}
	if err := linear.Check(w.history, timeout); err != nil {
		w.t.Error(err)
	}
}
