package client_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/testenv/proxytest"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// countStreams starts a TCP relay to an endpoint. It counts the HTTP/2 streams that clients open through it.
func countStreams(t *testing.T, endpoint string) (address string, streams *atomic.Int64) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	streams = new(atomic.Int64)
	var running sync.WaitGroup
	t.Cleanup(func() { l.Close(); running.Wait() })
	relay := func(from net.Conn) {
		defer from.Close()
		to, err := net.Dial("tcp", strings.TrimPrefix(endpoint, "http://"))
		if err != nil {
			return
		}
		defer to.Close()
		running.Go(func() { io.Copy(from, to); from.Close() })
		requests := io.TeeReader(from, to)
		_, err = io.CopyN(io.Discard, requests, int64(len(http2.ClientPreface)))
		for framer := http2.NewFramer(nil, requests); err == nil; {
			var f http2.Frame
			if f, err = framer.ReadFrame(); err == nil && f.Header().Type == http2.FrameHeaders {
				streams.Add(1)
			}
		}
	}
	running.Go(func() {
		for from, err := l.Accept(); err == nil; from, err = l.Accept() {
			running.Go(func() { relay(from) })
		}
	})
	return l.Addr().String(), streams
}

func newClient(t *testing.T, cfg client.Config) *client.Client {
	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

const burstCalls = 100

// streamsOfBurst makes burstCalls puts and gets, and returns the number of streams that were opened meanwhile.
func streamsOfBurst(t *testing.T, c *client.Client, streams *atomic.Int64) int64 {
	before := streams.Load()
	var users sync.WaitGroup
	for i := range burstCalls / 2 {
		users.Go(func() {
			key, value := fmt.Sprint("/burst/", i), strings.Repeat(fmt.Sprint(before, i), 500)
			if _, err := c.Put(t.Context(), key, value); err != nil {
				t.Error(err)
			} else if r, err := c.Get(t.Context(), key); err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != value {
				t.Errorf("%s was not read back: %v", key, err)
			}
		})
	}
	users.Wait()
	return streams.Load() - before
}

func awaitCallStream(t *testing.T, c *client.Client, streams *atomic.Int64) {
	wait.For(t, "a stream carries the calls", func() bool { return streamsOfBurst(t, c, streams) < burstCalls/4 })
}

func TestCallStream_CarriesCallsAcrossARestart(t *testing.T) {
	t.Parallel()
	members := kvorumtest.Start(t, 1)
	address, streams := countStreams(t, members.Endpoints()[0])
	c := newClient(t, client.Config{Endpoints: []string{address}})
	awaitCallStream(t, c, streams)
	members.Stop(0)
	members.Restart(0)
	awaitCallStream(t, c, streams)
}

func TestCallStream_CarriesCallsToAndFromAProxy(t *testing.T) {
	t.Parallel()
	member, fromProxy := countStreams(t, kvorumtest.Start(t, 1).Endpoints()[0])
	address, toProxy := countStreams(t, proxytest.Start(t, proxy.Options{Endpoints: []string{member}, SyncInterval: -1}))
	c := newClient(t, client.Config{Endpoints: []string{address}})
	awaitCallStream(t, c, toProxy)
	awaitCallStream(t, c, fromProxy)
	if fromProxy.Load() == 0 {
		t.Error("the proxy has bypassed the relay")
	}
}

func TestCallStream_ChecksTheLoginOfEachCall(t *testing.T) {
	t.Parallel()
	members := kvorumtest.Start(t, 1, "--bcrypt-cost=4")
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, admin := t.Context(), members.Client()
	check(admin.RoleAdd(ctx, "root"))
	for _, user := range []string{"root", "app"} {
		check(admin.UserAdd(ctx, user, "pw"))
		check(admin.UserGrantRole(ctx, user, "root"))
	}
	check(admin.AuthEnable(ctx))
	address, streams := countStreams(t, members.Endpoints()[0])
	c := newClient(t, client.Config{Endpoints: []string{address}, Username: "app", Password: "pw"})
	awaitCallStream(t, c, streams)

	root := newClient(t, client.Config{Endpoints: members.Endpoints(), Username: "root", Password: "pw"})
	check(root.Etcd().UserRevokeRole(ctx, "app", "root"))
	if _, err := c.Put(ctx, "/key", "value"); err == nil || !strings.Contains(err.Error(), "permission denied") {
		t.Errorf("a put without a role: %v", err)
	}
}

func TestCallStream_IsNotUsedWithTheApplicationsDialOptions(t *testing.T) {
	t.Parallel()
	address, streams := countStreams(t, kvorumtest.Start(t, 1).Endpoints()[0])
	pass := func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
		return invoke(ctx, method, in, out, conn, o...)
	}
	c := newClient(t, client.Config{Endpoints: []string{address}, DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(pass)}})
	requireUnaryCalls(t, c, streams, 3)
}

func TestCallStream_KeepsTheRotationIfServersDeclineIt(t *testing.T) {
	t.Parallel()
	member := kvorumtest.Start(t, 1, "--max-concurrent-streams=1000").Endpoints()[0]
	one, streamsOfOne := countStreams(t, member)
	other, streamsOfOther := countStreams(t, member)
	c := newClient(t, client.Config{Endpoints: []string{one, other}})
	wait.For(t, "both endpoints receive unary calls", func() bool {
		before, beforeOther := streamsOfOne.Load(), streamsOfOther.Load()
		for range burstCalls {
			if _, err := c.Get(t.Context(), "/key"); err != nil {
				t.Fatal(err)
			}
		}
		return min(streamsOfOne.Load()-before, streamsOfOther.Load()-beforeOther) > burstCalls/3
	})
}

func requireUnaryCalls(t *testing.T, c *client.Client, streams *atomic.Int64, bursts int) {
	for range bursts {
		if got := streamsOfBurst(t, c, streams); got < burstCalls/2 { // the relay may not have counted the last ones yet
			t.Fatalf("%d calls have opened only %d streams", burstCalls, got)
		}
	}
}
