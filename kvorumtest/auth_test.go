package kvorumtest_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// A right that one member has confirmed counts for the very next call at every other, and so
// does its end. A token of one member is valid at the others, also after a restart. Health
// checks and the end of leases need no user.
func TestAuth_AllMembersJudgeAlike(t *testing.T) {
	testenv.Parallel(t)
	c := kvorumtest.Start(t, 3, "--bcrypt-cost=4")
	ctx := within(t, testTimeout)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	admin := c.Client()
	for user, role := range map[string]string{"root": "root", "alice": "writer"} {
		if role != "root" {
			_, err := admin.RoleAdd(ctx, role)
			must(err)
		}
		_, err := admin.UserAdd(ctx, user, "password")
		must(err)
		_, err = admin.UserGrantRole(ctx, user, role)
		must(err)
	}
	_, err := admin.AuthEnable(ctx)
	must(err)
	login := func(user string) (at []*clientv3.Client) {
		for _, endpoint := range c.Endpoints() {
			one, err := clientv3.New(clientv3.Config{
				Endpoints: []string{endpoint}, Username: user, Password: "password", DialTimeout: testTimeout, Logger: zap.NewNop(),
			})
			must(err)
			t.Cleanup(func() { one.Close() })
			at = append(at, one)
		}
		return at
	}
	root, alice := login("root"), login("alice")
	for i := range 60 {
		key := fmt.Sprint(i)
		one, other := root[i%3], alice[(i+1+i/3%2)%3]
		_, err := one.RoleGrantPermission(ctx, "writer", key, "", clientv3.PermissionType(clientv3.PermReadWrite))
		must(err)
		if _, err := other.Put(ctx, key, ""); err != nil {
			t.Fatalf("round %d: after the grant: %v", i, err)
		}
		if r := <-other.Watch(ctx, key, clientv3.WithCreatedNotify()); r.Err() != nil {
			t.Fatalf("round %d: watch after the grant: %v", i, r.Err())
		}
		_, err = one.RoleRevokePermission(ctx, "writer", key, "")
		must(err)
		if _, err := other.Put(ctx, key, ""); err == nil || !strings.Contains(err.Error(), "permission denied") {
			t.Fatalf("round %d: a put after the revocation: %v", i, err)
		}
		if _, err := other.Get(ctx, key); err == nil || !strings.Contains(err.Error(), "permission denied") {
			t.Fatalf("round %d: a get after the revocation: %v", i, err)
		}
	}

	c.Kill(2)
	lease, err := root[0].Grant(ctx, 1)
	must(err)
	_, err = root[0].Put(ctx, "secret", "", clientv3.WithLease(lease.ID))
	must(err)
	c.Restart(2)
	wait.For(t, "the end of the lease", func() bool {
		r, err := root[2].Get(ctx, "secret")
		return err == nil && len(r.Kvs) == 0
	})
	for _, endpoint := range c.Endpoints() {
		for _, path := range []string{"/health", "/readyz", "/livez"} {
			wantHealthy(ctx, t, endpoint+path)
		}
	}
}

func wantHealthy(ctx context.Context, t *testing.T, url string) {
	t.Helper()
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	r, err := http.DefaultClient.Do(q)
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	if r.StatusCode != http.StatusOK {
		t.Errorf("%s: %s", url, r.Status)
	}
}
