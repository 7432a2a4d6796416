package standby_test

import (
	"context"
	"io"
	"net"
	"net/url"
	"strconv"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/kvorumtest"
)

// forwarder is the way of clients to a cluster. While its target is "", connections wait.
type forwarder struct {
	listener net.Listener

	mu          sync.Mutex
	changed     sync.Cond
	target      string
	connections []net.Conn
	closed      bool
}

func newForwarder(t *testing.T) *forwarder {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	f := &forwarder{listener: l}
	f.changed.L = &f.mu
	var running sync.WaitGroup
	running.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() { f.forward(c) })
		}
	})
	t.Cleanup(func() {
		l.Close()
		f.mu.Lock()
		f.closed = true
		f.mu.Unlock()
		f.set("")
		running.Wait()
	})
	return f
}

// set disconnects all clients, and connects them to another target.
func (f *forwarder) set(target string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.connections {
		c.Close()
	}
	f.connections, f.target = nil, target
	f.changed.Broadcast()
}

func (f *forwarder) forward(client net.Conn) {
	defer client.Close()
	f.mu.Lock()
	for f.target == "" && !f.closed {
		f.changed.Wait()
	}
	server, err := net.Dial("tcp", f.target)
	if err != nil {
		f.mu.Unlock()
		return
	}
	defer server.Close()
	f.connections = append(f.connections, client, server)
	f.mu.Unlock()
	var responses sync.WaitGroup
	responses.Go(func() {
		io.Copy(client, server)
		client.Close()
	})
	io.Copy(server, client)
	server.Close()
	responses.Wait()
}

// TestPromote_ClientsNoticeNothing moves running clients from one cluster to the other: a watcher
// receives each change once and in order, compare and swap stays exact, and a lease lives on.
func TestPromote_ClientsNoticeNothing(t *testing.T) {
	source := kvorumtest.Start(t, 1)
	follower := start(t, 1, source)
	way := newForwarder(t)
	address := func(c *kvorumtest.Cluster) string {
		u, err := url.Parse(c.Endpoints()[0])
		if err != nil {
			t.Fatal(err)
		}
		return u.Host
	}
	way.set(address(source))
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{way.listener.Addr().String()}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	lease := must(c.Grant(t.Context(), 60))(t).ID
	must(c.Put(t.Context(), "counter", "0", clientv3.WithLease(lease)))(t)
	awaitEqual(t, source.Client(), follower.Client())

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	events := c.Watch(ctx, "counter", clientv3.WithRev(1))
	writing, stop := context.WithCancel(ctx)
	var writers sync.WaitGroup
	for range 3 {
		writers.Go(func() {
			for writing.Err() == nil {
				increment(writing, c)
			}
		})
	}
	value := 0
	receive := func(until int) {
		t.Helper()
		for value < until {
			r := <-events
			if r.Err() != nil {
				t.Fatal(r.Err())
			}
			for _, e := range r.Events {
				if got := string(e.Kv.Value); got != strconv.Itoa(value) || e.Kv.Version != int64(value+1) {
					t.Fatalf("received %s with version %d, want %d", got, e.Kv.Version, value)
				}
				value++
			}
		}
	}

	receive(100)
	way.set("")
	r := must(followpb.NewFollowClient(follower.Client().ActiveConnection()).Promote(t.Context(), new(followpb.PromoteRequest)))(t)
	way.set(address(follower))
	receive(value + 100)
	stop()
	writers.Wait()

	last := must(c.Get(t.Context(), "counter"))(t).Kvs[0]
	if last.ModRevision <= r.Revision || last.Lease != int64(lease) {
		t.Errorf("the counter: %v, after the promotion at revision %d", last, r.Revision)
	}
	if alive := must(c.KeepAliveOnce(t.Context(), lease))(t); alive.TTL != 60 {
		t.Errorf("the lease has a TTL of %d", alive.TTL)
	}
}

// increment adds one to the counter, unless another client is faster or the connection is lost.
func increment(ctx context.Context, c *clientv3.Client) {
	r, err := c.Get(ctx, "counter")
	if err != nil {
		return
	}
	now := r.Kvs[0]
	n, err := strconv.Atoi(string(now.Value))
	if err != nil {
		return
	}
	c.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision("counter"), "=", now.ModRevision)).
		Then(clientv3.OpPut("counter", strconv.Itoa(n+1), clientv3.WithIgnoreLease())).Commit()
}

// TestPromote_LosesNoWrite writes through all members of the source, which do not learn at the same
// moment that writes are stopped. The follower has everything that was acknowledged.
func TestPromote_LosesNoWrite(t *testing.T) {
	testenv.Parallel(t)
	source := kvorumtest.Start(t, 3)
	follower := start(t, 1, source)
	awaitEqual(t, source.Client(), follower.Client())

	var writers sync.WaitGroup
	var mu sync.Mutex
	acknowledged := map[string]bool{}
	enough := make(chan struct{})
	for w := range 12 {
		c := source.Server(w % 3).Client()
		writers.Go(func() {
			for i := 0; ; i++ {
				key := strconv.Itoa(w) + "/" + strconv.Itoa(i)
				if _, err := c.Put(t.Context(), key, ""); err != nil {
					return // writes are stopped
				}
				mu.Lock()
				if acknowledged[key] = true; len(acknowledged) == 500 {
					close(enough)
				}
				mu.Unlock()
			}
		})
	}
	<-enough
	must(followpb.NewFollowClient(follower.Client().ActiveConnection()).Promote(t.Context(), new(followpb.PromoteRequest)))(t)
	writers.Wait()
	for _, kv := range must(follower.Client().Get(t.Context(), "", clientv3.WithFromKey()))(t).Kvs {
		delete(acknowledged, string(kv.Key))
	}
	if len(acknowledged) > 0 {
		t.Errorf("%d acknowledged writes are missing", len(acknowledged))
	}
}
