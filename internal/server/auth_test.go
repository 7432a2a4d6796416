package server

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// login returns a client of a user, or an anonymous one if the name is empty.
func login(t *testing.T, address, user, password string) (*clientv3.Client, error) {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{
		Endpoints: []string{address}, DialTimeout: time.Minute, Username: user, Password: password, Logger: zap.NewNop(),
	})
	if err == nil {
		t.Cleanup(func() { c.Close() })
	}
	return c, err
}

// secured starts a server with authentication and three users: root, alice, who may read
// and write /a/, and bob, who may read it.
func secured(t *testing.T, flags ...string) (address string, root *clientv3.Client) {
	t.Helper()
	address = startServer(t, "http", flags...)
	c, err := login(t, address, "", "")
	if err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	for _, step := range []func() error{
		func() error { _, err := c.UserAdd(ctx, "root", "rootpw"); return err },
		func() error { _, err := c.UserGrantRole(ctx, "root", "root"); return err },
		func() error { _, err := c.RoleAdd(ctx, "writer"); return err },
		func() error { _, err := c.RoleAdd(ctx, "reader"); return err },
		func() error {
			_, err := c.RoleGrantPermission(ctx, "writer", "/a/", "/a0", clientv3.PermissionType(clientv3.PermReadWrite))
			return err
		},
		func() error {
			_, err := c.RoleGrantPermission(ctx, "reader", "/a/", "/a0", clientv3.PermissionType(clientv3.PermRead))
			return err
		},
		func() error { _, err := c.UserAdd(ctx, "alice", "alicepw"); return err },
		func() error { _, err := c.UserAdd(ctx, "bob", "bobpw"); return err },
		func() error { _, err := c.UserGrantRole(ctx, "alice", "writer"); return err },
		func() error { _, err := c.UserGrantRole(ctx, "bob", "reader"); return err },
		func() error { _, err := c.AuthEnable(ctx); return err },
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
	}
	if root, err = login(t, address, "root", "rootpw"); err != nil {
		t.Fatal(err)
	}
	return address, root
}

func TestAuth(t *testing.T) {
	testenv.Parallel(t)
	address, root := secured(t)
	ctx := t.Context()
	clients := map[string]*clientv3.Client{"root": root}
	for user, password := range map[string]string{"": "", "alice": "alicepw", "bob": "bobpw"} {
		c, err := login(t, address, user, password)
		if err != nil {
			t.Fatal(err)
		}
		clients[user] = c
	}
	for _, user := range []string{"alice", "eve"} {
		if _, err := login(t, address, user, "wrong"); !errors.Is(err, rpctypes.ErrAuthFailed) {
			t.Errorf("%s logs in with a wrong password: %v", user, err)
		}
	}

	const denied, empty = "etcdserver: permission denied", "etcdserver: user name is empty"
	for _, tt := range []struct {
		name string
		do   func(c *clientv3.Client) error
		want map[string]string // by user; no error if missing
	}{
		{"get", func(c *clientv3.Client) error { _, err := c.Get(ctx, "/a/k"); return err }, map[string]string{"": empty}},
		{"get of another key", func(c *clientv3.Client) error { _, err := c.Get(ctx, "/b"); return err }, map[string]string{"": empty, "alice": denied, "bob": denied}},
		{"serializable get", func(c *clientv3.Client) error { _, err := c.Get(ctx, "/b", clientv3.WithSerializable()); return err }, map[string]string{"": empty, "alice": denied, "bob": denied}},
		{"range", func(c *clientv3.Client) error { _, err := c.Get(ctx, "/a/", clientv3.WithPrefix()); return err }, map[string]string{"": empty}},
		{"range beyond", func(c *clientv3.Client) error { _, err := c.Get(ctx, "/a/", clientv3.WithFromKey()); return err }, map[string]string{"": empty, "alice": denied, "bob": denied}},
		{"put", func(c *clientv3.Client) error { _, err := c.Put(ctx, "/a/k", "v"); return err }, map[string]string{"": empty, "bob": denied}},
		{"delete", func(c *clientv3.Client) error { _, err := c.Delete(ctx, "/a/k"); return err }, map[string]string{"": empty, "bob": denied}},
		{"txn", func(c *clientv3.Client) error {
			_, err := c.Txn(ctx).If(clientv3.Compare(clientv3.Version("/b"), "=", 0)).Then(clientv3.OpGet("/a/k")).Commit()
			return err
		}, map[string]string{"": empty, "alice": denied, "bob": denied}},
		{"compact", func(c *clientv3.Client) error { _, err := c.Compact(ctx, 1); return err }, map[string]string{"": empty, "alice": denied, "bob": denied}},
		{"member list", func(c *clientv3.Client) error { _, err := c.MemberList(ctx); return err }, map[string]string{"": empty}},
		{"status", func(c *clientv3.Client) error { _, err := c.Status(ctx, address); return err }, map[string]string{"": empty}},
		{"hash", func(c *clientv3.Client) error { _, err := c.HashKV(ctx, address, 0); return err }, map[string]string{"": empty, "alice": denied, "bob": denied}},
		{"user list", func(c *clientv3.Client) error { _, err := c.UserList(ctx); return err }, map[string]string{"": empty, "alice": denied, "bob": denied}},
		{"user get alice", func(c *clientv3.Client) error { _, err := c.UserGet(ctx, "alice"); return err }, map[string]string{"": empty, "bob": denied}},
		{"role get writer", func(c *clientv3.Client) error { _, err := c.RoleGet(ctx, "writer"); return err }, map[string]string{"": empty, "bob": denied}},
		{"lease grant", func(c *clientv3.Client) error { _, err := c.Grant(ctx, 100); return err }, map[string]string{"": empty}},
		{"auth status", func(c *clientv3.Client) error { _, err := c.AuthStatus(ctx); return err }, nil},
		{"watch", func(c *clientv3.Client) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			r := <-c.Watch(ctx, "/b", clientv3.WithCreatedNotify())
			return r.Err()
		}, map[string]string{"": empty, "alice": denied, "bob": denied}},
	} {
		for _, user := range []string{"", "bob", "alice", "root"} {
			got := ""
			if err := tt.do(clients[user]); err != nil {
				got = err.Error()
			}
			if want := tt.want[user]; got != want && (want == "" || !strings.HasSuffix(got, want)) {
				t.Errorf("%s by %q: %q, want %q", tt.name, user, got, want)
			}
		}
	}
	for _, path := range []string{"/health", "/readyz", "/metrics", "/version"} {
		r, err := http.Get("http://" + address + path)
		if err != nil {
			t.Fatal(err)
		}
		r.Body.Close()
		if r.StatusCode != http.StatusOK {
			t.Errorf("%s: %s", path, r.Status)
		}
	}
}

// The JSON gateway judges a request by its token, like gRPC.
func TestAuth_Gateway(t *testing.T) {
	testenv.Parallel(t)
	address, _ := secured(t)
	post := func(path, body, token string) string {
		t.Helper()
		q, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		if token != "" {
			q.Header.Set("Authorization", token)
		}
		r, err := http.DefaultClient.Do(q)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		text, err := io.ReadAll(r.Body)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	const get = `{"key":"L2Ev"}` // /a/
	if got := post("/v3/kv/range", get, ""); !strings.Contains(got, "user name is empty") {
		t.Errorf("without a token: %s", got)
	}
	response := post("/v3/auth/authenticate", `{"name":"bob","password":"bobpw"}`, "")
	_, token, _ := strings.Cut(response, `"token":"`)
	token, _, _ = strings.Cut(token, `"`)
	if got := post("/v3/kv/range", get, token); !strings.Contains(got, `"revision"`) {
		t.Errorf("with the token of %s: %s", response, got)
	}
	if got := post("/v3/kv/range", get, token+"x"); !strings.Contains(got, "invalid auth token") {
		t.Errorf("with a changed token: %s", got)
	}
}

// A watch ends as soon as its user may no longer read the keys.
func TestAuth_RevokedWatch(t *testing.T) {
	testenv.Parallel(t)
	address, root := secured(t)
	bob, err := login(t, address, "bob", "bobpw")
	if err != nil {
		t.Fatal(err)
	}
	watch := bob.Watch(t.Context(), "/a/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-watch
	if _, err := root.Put(t.Context(), "/a/k", "v"); err != nil {
		t.Fatal(err)
	}
	if r := <-watch; len(r.Events) != 1 {
		t.Fatalf("%+v", r)
	}
	if _, err := root.UserRevokeRole(t.Context(), "bob", "reader"); err != nil {
		t.Fatal(err)
	}
	if r, open := <-watch; open { // etcd's client closes the channel
		t.Errorf("the watch goes on: %+v", r)
	}
}

// putExpiring writes a key with a lease of the shortest TTL. It takes another lease if one expires before the write.
func putExpiring(ctx context.Context, t *testing.T, c *clientv3.Client, key string) {
	t.Helper()
	wait.For(t, "a write with a lease", func() bool {
		lease, err := c.Grant(ctx, 1)
		must(t, err)
		_, err = c.Put(ctx, key, "v", clientv3.WithLease(lease.ID))
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return false
		}
		must(t, err)
		return true
	})
}

// The server itself needs no user: it also expires leases whose keys only root may delete.
func TestAuth_LeasesExpire(t *testing.T) {
	t.Parallel()
	_, root := secured(t)
	watch := root.Watch(t.Context(), "/secret")
	putExpiring(t.Context(), t, root, "/secret")
	for r := range watch {
		if r.Err() != nil {
			t.Fatal(r.Err())
		}
		if r.Events[len(r.Events)-1].Type == clientv3.EventTypeDelete {
			return
		}
	}
}
