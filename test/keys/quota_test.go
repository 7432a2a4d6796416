package keys

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func requireError(t *testing.T, what string, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: %v, want %q", what, err, text)
	}
}

const noSpace = "database space exceeded"

func TestQuota_HoldsForAllAPIsBehindAProxy(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Flags: []string{"--enable-v2=true"}}, func(t *testing.T, c *cluster.Cluster) {
		addTeam(t, c)
		root := c.Admin()
		root.Run("quota set /shop/ --keys 1")
		ann, ctx := root.As("ann").ViaProxy(""), t.Context()
		etcd, inside := ann.Etcd(), root.As("ann").ViaProxy("/shop/").Etcd()
		if _, err := inside.Put(ctx, "a", "1"); err != nil {
			t.Fatal(err)
		}
		if _, err := inside.Put(ctx, "b", "1"); !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Errorf("in a namespace: %v", err)
		}
		for _, r := range [][3]string{
			{"POST", "/v3/kv/put", `{"key":"L3Nob3AvYg=="}`}, {"PUT", "/v2/keys/shop/b", "value=1"},
			{"PUT", "/v2/keys/shop/d", "dir=true"}, {"POST", "/v2/keys/shop", "value=1"},
			{"POST", "/api/v1/locks/%2Fshop%2Fl", ""},
		} {
			if status, text := raw(ann, r[0], r[1], r[2]); status < 400 || !strings.Contains(text, noSpace) {
				t.Errorf("%s: %d %s", r, status, text)
			}
		}
		if code, _, errs := ann.Try("lock /shop/l"); code == 0 || !strings.Contains(errs, noSpace) {
			t.Errorf("lock: exit code %d: %s", code, errs)
		}
		noLeases := func() bool {
			leases, err := etcd.Leases(ctx)
			return err == nil && len(leases.Leases) == 0
		}
		wait.For(t, "the rejected locks to revoke their leases", noLeases)
		for _, r := range [][3]string{
			{"PUT", "/v2/keys/shop/a", "value=2"}, {"PUT", "/v2/keys/other", "value=2"}, {"DELETE", "/v2/keys/shop/a", ""},
		} {
			if status, text := raw(ann, r[0], r[1], r[2]); status >= 300 {
				t.Errorf("%s: %d %s", r, status, text)
			}
		}

		// The holder of a lock can renew and release it at the quota.
		held := "locks/%2Fshop%2Fl/" + ann.Want("POST locks/%2Fshop%2Fl?ttl=600", "", 200, "").Field("id")
		root.Run("quota set /shop/ --bytes 1")
		ann.Want("PUT "+held, "", 200, "")
		ann.Want("DELETE "+held, "", 204, "")
		wait.For(t, "the lock to revoke its lease", noLeases)

		root.Run("quota set --for-user ann --leases 1 --watchers 1")
		_, errFirst := etcd.Grant(ctx, 600)
		if first := <-etcd.Watch(ctx, "a", clientv3.WithCreatedNotify()); errFirst != nil || first.Err() != nil {
			t.Fatal(errFirst, first.Err())
		}
		_, err := etcd.Grant(ctx, 600)
		requireError(t, "second lease", err, "quota of leases")
		ann.Want("POST locks/free", "", 429, "quota of leases")
		second := <-etcd.Watch(ctx, "b", clientv3.WithCreatedNotify())
		requireError(t, "second watcher", second.Err(), "quota of watchers")
		if status, text := raw(ann, "GET", "/v2/keys/c?wait=true", ""); status == 200 || !strings.Contains(text, "quota of watchers") {
			t.Errorf("v2 watcher: %s", text)
		}
	})
}
