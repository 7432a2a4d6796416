package client_test

import (
	"errors"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

func TestWatch_OutlastsAChangeOfAuthenticationOrFails(t *testing.T) {
	t.Parallel()
	cluster, ctx := kvorumtest.Start(t, 1, "--bcrypt-cost=4"), t.Context()
	root, app := connect(t, cluster, "root", "pw"), connect(t, cluster, "app", "pw")
	admin := root.Etcd()
	must(admin.RoleAdd(ctx, "app"))
	must(admin.RoleGrantPermission(ctx, "app", "a", "c", clientv3.PermissionType(clientv3.PermRead)))
	must(admin.RoleGrantPermission(ctx, "app", "c", "", clientv3.PermissionType(clientv3.PermRead)))
	for _, user := range []string{"root", "app"} {
		must(admin.UserAdd(ctx, user, "pw"))
		must(admin.UserGrantRole(ctx, user, user))
	}
	watch := func(w clientv3.Watcher, key string) clientv3.WatchChan {
		events := w.Watch(ctx, key, clientv3.WithCreatedNotify())
		<-events
		return events
	}
	wantEnd := func(events clientv3.WatchChan, want error) {
		t.Helper()
		r := <-events
		wantError(t, r.Err(), want)
		if _, open := <-events; open {
			t.Error("the channel stays open after an error")
		}
	}
	kept, revoked := watch(app, "a"), watch(app, "c")
	wantEvent := func(after string) {
		t.Helper()
		must(root.Put(ctx, "a", after))
		if r := <-kept; len(r.Events) != 1 || string(r.Events[0].Kv.Value) != after {
			t.Fatalf("after %s: %+v, %v", after, r, r.Err())
		}
	}
	plain := func(user, password string) clientv3.WatchChan {
		c := must(clientv3.New(clientv3.Config{Endpoints: cluster.Endpoints(), Username: user, Password: password, Logger: zap.NewNop()}))
		t.Cleanup(func() { c.Close() })
		return watch(c, "a")
	}

	other := plain("", "")
	must(admin.AuthEnable(ctx))
	wantEnd(other, rpctypes.ErrUserEmpty)
	wantEvent("auth enable")

	other = plain("app", "pw")
	must(admin.UserChangePassword(ctx, "app", "pw"))
	wantEnd(other, rpctypes.ErrAuthOldRevision)
	wantEvent("the same password")

	must(admin.RoleRevokePermission(ctx, "app", "c", ""))
	wantEnd(revoked, rpctypes.ErrPermissionDenied)
	wantEvent("another watcher's revocation")

	must(admin.UserChangePassword(ctx, "app", "new"))
	wantEnd(kept, rpctypes.ErrAuthFailed)
}

func TestClient_KeepsItsCopiesWhileItsPasswordIsRejected(t *testing.T) {
	cluster, root := start(t)
	ctx, admin := t.Context(), root.Etcd()
	must(admin.UserGrantRole(ctx, "guest", "root"))
	must(root.Put(ctx, "/c/pool", "1"))
	must(root.Register(ctx, "web", client.Instance{ID: "a", Addr: "127.0.0.1:80"}, nil))
	c, o := connect(t, cluster, "guest", "pw"), &options{CacheFile: filepath.Join(t.TempDir(), "cache")}
	must(client.Follow(ctx, c, "/c/", o)).Close()
	wait.For(t, "the instance", func() bool { return len(must(c.Resolve(ctx, "web"))) == 1 })

	must(admin.UserChangePassword(ctx, "guest", "new"))
	wait.For(t, "the rejection", func() bool {
		_, err := c.Resolve(ctx, "other")
		return errors.Is(err, rpctypes.ErrAuthFailed)
	})
	if got := must(client.Follow(ctx, c, "/c/", o)).Get(); got.Pool != 1 {
		t.Errorf("started with %+v", got)
	}
	if got, err := c.Resolve(ctx, "web"); len(got) != 1 {
		t.Errorf("resolved %v, %v", got, err)
	}
}
