//go:build process

package proxy_test

import (
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// A client adds a watcher to a stream whose token has expired. A member accepts that, but the proxy needs another
// stream to a member for it.
func TestWatch_OnAStreamOlderThanItsToken(t *testing.T) {
	testenv.Full(t)
	const ttl = 4 * time.Second
	s := process.Start(t, process.Options{Flags: []string{"--bcrypt-cost=4", "--auth-token-ttl=" + ttl.String()}})
	c, ctx := client(t, s.ClientAddr), t.Context()
	put, err := c.Put(ctx, "k", "v")
	if err == nil {
		_, err = c.UserAdd(ctx, "root", "password")
	}
	if err == nil {
		_, err = c.UserGrantRole(ctx, "root", "root")
	}
	if err == nil {
		_, err = c.AuthEnable(ctx)
	}
	if err != nil {
		t.Fatal(err)
	}
	c = client(t, run(t, proxy.Options{Endpoints: []string{s.ClientAddr}}), as("root"))
	if r := <-c.Watch(ctx, "other", clientv3.WithCreatedNotify()); !r.Created || r.Err() != nil {
		t.Fatalf("the first watcher: %v", r.Err())
	}
	opened := time.Now()
	wait.For(t, "the token to expire", func() bool { return time.Since(opened) > ttl })
	if r := <-c.Watch(ctx, "k", clientv3.WithRev(put.Header.Revision)); len(r.Events) != 1 {
		t.Errorf("the second watcher has %d events: %v", len(r.Events), r.Err())
	}
}
