package kvorumtest_test

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/kvorumtest"
)

// enableAuth adds root with the password "password", and enables authentication.
func enableAuth(ctx context.Context, t *testing.T, c *kvorumtest.Cluster) {
	t.Helper()
	_, err := c.Client().UserAdd(ctx, "root", "password")
	if err == nil {
		_, err = c.Client().UserGrantRole(ctx, "root", "root")
	}
	if err == nil {
		_, err = c.Client().AuthEnable(ctx)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// A stream whose token is rejected logs in again, and repeats its requests. It does not outlive a new password.
func TestWithPassword_RenewsTheTokenOfAStream(t *testing.T) {
	c, ctx := kvorumtest.Start(t, 1, "--bcrypt-cost=4"), within(t, testTimeout)
	conn := kvstore.WithPassword(c.Client().ActiveConnection(), "root", "password")
	store := kvstore.NewStore(conn)
	lease, err := store.Lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
	if err != nil {
		t.Fatal(err)
	}
	setPassword := func(password string) { // which invalidates the token
		t.Helper()
		change := &pb.AuthUserChangePasswordRequest{Name: "root", Password: password}
		if _, err := pb.NewAuthClient(conn).UserChangePassword(ctx, change); err != nil {
			t.Fatal(err)
		}
	}
	watch := func() {
		t.Helper()
		stream, err := store.Watch.Watch(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{"a", "b"} {
			create := &pb.WatchRequest_CreateRequest{CreateRequest: txn.Deletion(key)}
			if err := stream.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
				t.Fatal(err)
			}
		}
		for id := range int64(2) {
			if r, err := stream.Recv(); err != nil || !r.Created || r.Canceled || r.WatchId != id {
				t.Fatalf("watcher %d: %v, %v", id, r, err)
			}
		}
	}

	enableAuth(ctx, t, c) // the connection has no token yet
	watch()
	setPassword("password")
	watch()
	setPassword("password")
	if ttl, err := txn.KeepAlive(ctx, store, lease.ID); err != nil || ttl == 0 {
		t.Fatalf("keep-alive: %v, %v", ttl, err)
	}
	setPassword("another")
	if _, err := txn.KeepAlive(ctx, store, lease.ID); !kvstore.Is(err, rpctypes.ErrAuthFailed) {
		t.Errorf("keep-alive with the old password: %v", err)
	}
}
