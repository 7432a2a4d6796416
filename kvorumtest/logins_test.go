package kvorumtest_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/recipe/kv"
	"github.com/kvorum/kvorum/internal/serve/router"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/kvorumtest"
	"github.com/kvorum/kvorum/test/wait"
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

// A token that is older than its TTL and in use on one member is valid on the others, also on one that restarts. One
// that is idle expires on all.
func TestToken_IsValidOnEveryMemberWhileInUse(t *testing.T) {
	testenv.Full(t)
	const ttl = 4 * time.Second
	c := kvorumtest.Start(t, 3, "--bcrypt-cost=4", "--auth-token-ttl="+ttl.String())
	ctx, cancel := context.WithCancel(t.Context())
	enableAuth(ctx, t, c)
	type login struct {
		token string
		at    time.Time
	}
	logIn := func() *login {
		r, err := c.Client().Authenticate(ctx, "root", "password")
		if err != nil && ctx.Err() == nil {
			t.Error(err)
		}
		return &login{(*pb.AuthenticateResponse)(r).GetToken(), time.Now()}
	}
	get := func(member *kvorum.Server, l *login) error {
		store := coord.NewStore(router.WithToken(member.Client().ActiveConnection(), l.token))
		_, err := store.KV.Range(ctx, &pb.RangeRequest{Key: []byte("k")})
		return err
	}
	idle, first := logIn(), c.Server(0)
	var used atomic.Pointer[login]
	used.Store(logIn())
	var user sync.WaitGroup
	defer user.Wait()
	defer cancel()
	user.Go(func() {
		for pause.For(ctx, ttl/100) {
			if coord.NeedsLogin(get(first, used.Load())) { // an overloaded machine has stalled for the TTL
				used.Store(logIn())
			}
		}
	})

	for _, restart := range []bool{false, true} {
		if restart {
			c.Restart(1)
		}
		wait.For(t, "the other members to accept an old token", func() bool {
			l := used.Load()
			return time.Since(l.at) > ttl+ttl/10 && get(c.Server(1), l) == nil && get(c.Server(2), l) == nil
		})
		for member := range 3 {
			if err := get(c.Server(member), idle); !coord.Is(err, rpctypes.ErrInvalidAuthToken) {
				t.Errorf("the idle token on member %d: %v", member, err)
			}
		}
	}
}

// A stream whose token is rejected logs in again, and repeats its requests. It does not outlive a new password.
func TestWithPassword_RenewsTheTokenOfAStream(t *testing.T) {
	c, ctx := kvorumtest.Start(t, 1, "--bcrypt-cost=4"), within(t, testTimeout)
	conn := coord.WithPassword(c.Client().ActiveConnection(), "root", "password")
	store := coord.NewStore(conn)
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
			create := &pb.WatchRequest_CreateRequest{CreateRequest: kv.Deletion(key)}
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
	if ttl, err := kv.KeepAlive(ctx, store, lease.ID); err != nil || ttl == 0 {
		t.Fatalf("keep-alive: %v, %v", ttl, err)
	}
	setPassword("another")
	if _, err := kv.KeepAlive(ctx, store, lease.ID); !coord.Is(err, rpctypes.ErrAuthFailed) {
		t.Errorf("keep-alive with the old password: %v", err)
	}
}
