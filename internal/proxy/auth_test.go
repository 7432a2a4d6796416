//go:build process

package proxy_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func as(user string) func(*clientv3.Config) {
	return func(c *clientv3.Config) { c.Username, c.Password = user, "password" }
}

// secured starts a server with the users root, alice, who may use the keys below a/, and
// bob, who may use those below team/a/.
func secured(t *testing.T) (s *process.Server, root *clientv3.Client) {
	t.Helper()
	s = process.Start(t, process.Options{Flags: []string{"--bcrypt-cost=4", "--enable-v2=true"}})
	c, ctx := client(t, s.ClientAddr), t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for user, prefix := range map[string]string{"root": "", "alice": "a/", "bob": "team/a/"} {
		role := user
		if user != "root" {
			must(c.RoleAdd(ctx, role))
			must(c.RoleGrantPermission(ctx, role, prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermReadWrite)))
		}
		must(c.UserAdd(ctx, user, "password"))
		must(c.UserGrantRole(ctx, user, role))
	}
	must(c.AuthEnable(ctx))
	return s, client(t, s.ClientAddr, as("root"))
}

// watch returns the error with which a watcher is refused.
func watch(ctx context.Context, c *clientv3.Client, key string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := <-c.Watch(ctx, key, clientv3.WithCreatedNotify())
	return r.Err()
}

// postJSON calls the JSON API as the user of a client.
func postJSON(c *clientv3.Client, path string, body any) error {
	post := func(path, token string, body any) (response struct{ Token, Message string }, err error) {
		encoded, err := json.Marshal(body)
		if err != nil {
			return response, err
		}
		r, err := http.NewRequest(http.MethodPost, "http://"+c.Endpoints()[0]+path, strings.NewReader(string(encoded)))
		if err != nil {
			return response, err
		}
		if token != "" {
			r.Header.Set("Authorization", token)
		}
		// A client cannot claim to have a certificate.
		r.Header.Set("Grpc-Metadata-Forwarded-Certificate-Bin", base64.StdEncoding.EncodeToString([]byte("root")))
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			return response, err
		}
		defer resp.Body.Close()
		err = json.NewDecoder(resp.Body).Decode(&response)
		if err == nil && response.Message != "" {
			err = fmt.Errorf("%s", response.Message)
		}
		return response, err
	}
	token := ""
	if c.Username != "" {
		login, err := post("/v3/auth/authenticate", "", map[string]string{"name": c.Username, "password": c.Password})
		if err != nil {
			return err
		}
		token = login.Token
	}
	_, err := post(path, token, body)
	return err
}

// Through a proxy, a user has the rights that it has at a member. With a namespace, they are
// those for the keys with the prefix.
func TestAuth_RightsOfUser(t *testing.T) {
	testenv.Full(t)
	s, root := secured(t)
	for _, key := range []string{"a/held/1", "team/a/held/1"} {
		if _, err := root.Put(t.Context(), key, "v"); err != nil {
			t.Fatal(err)
		}
	}
	direct := run(t, proxy.Options{Endpoints: []string{s.ClientAddr}})
	team := run(t, proxy.Options{Endpoints: []string{s.ClientAddr}, Namespace: "team/"})

	get := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte(key)}}}
	}
	ways := map[string]func(ctx context.Context, c *clientv3.Client, prefix string) error{
		"get": func(ctx context.Context, c *clientv3.Client, prefix string) error {
			_, err := c.Get(ctx, prefix, clientv3.WithPrefix())
			return err
		},
		"put": func(ctx context.Context, c *clientv3.Client, prefix string) error {
			_, err := c.Put(ctx, prefix+"k", "v")
			return err
		},
		"delete": func(ctx context.Context, c *clientv3.Client, prefix string) error {
			_, err := c.Delete(ctx, prefix+"k")
			return err
		},
		"transaction": func(ctx context.Context, c *clientv3.Client, prefix string) error {
			_, err := pb.NewKVClient(c.ActiveConnection()).Txn(ctx, &pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{
				RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{get(prefix + "k")}},
			}}}})
			return err
		},
		"comparison": func(ctx context.Context, c *clientv3.Client, prefix string) error {
			_, err := c.Txn(ctx).If(clientv3.Compare(clientv3.Value(prefix+"k"), "=", "v")).Commit()
			return err
		},
		"range stream": func(ctx context.Context, c *clientv3.Client, prefix string) error {
			r, err := pb.NewKVClient(c.ActiveConnection()).RangeStream(ctx, &pb.RangeRequest{Key: []byte(prefix + "held/1")})
			if err == nil {
				_, err = r.Recv()
			}
			return err
		},
		"watch": func(ctx context.Context, c *clientv3.Client, prefix string) error { return watch(ctx, c, prefix+"k") },
		"lock": func(ctx context.Context, c *clientv3.Client, prefix string) error {
			locks := lockpb.NewLockClient(c.ActiveConnection())
			r, err := locks.Lock(ctx, &lockpb.LockRequest{Name: []byte(prefix + "lock")})
			if err == nil {
				_, err = locks.Unlock(ctx, &lockpb.UnlockRequest{Key: r.Key})
			}
			return err
		},
		"election": func(ctx context.Context, c *clientv3.Client, prefix string) error {
			r, err := electionpb.NewElectionClient(c.ActiveConnection()).Observe(ctx, &electionpb.LeaderRequest{Name: []byte(prefix + "held")})
			if err == nil {
				_, err = r.Recv()
			}
			return err
		},
		"JSON": func(_ context.Context, c *clientv3.Client, prefix string) error {
			return postJSON(c, "/v3/kv/range", map[string][]byte{"key": []byte(prefix + "k")})
		},
	}
	denied, empty := fault.PermissionRefused.Text, fault.UserEmpty.Text
	for _, tt := range []struct{ user, addr, prefix, want string }{
		{"alice", direct, "a/", ""},
		{"alice", direct, "team/a/", denied},
		{"alice", team, "a/", denied},
		{"bob", direct, "a/", denied},
		{"bob", direct, "team/a/", ""},
		{"bob", team, "a/", ""},
		{"bob", team, "b/", denied},
		{"bob", team, "team/a/", denied},
		{"", direct, "a/", empty},
		{"", team, "a/", empty},
	} {
		c := client(t, tt.addr)
		if tt.user != "" {
			c = client(t, tt.addr, as(tt.user))
		}
		for name, do := range ways {
			ctx, cancel := context.WithCancel(t.Context())
			err := do(ctx, c, tt.prefix)
			cancel()
			if tt.want == "" && err != nil || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("%s of %q by %q, in a namespace: %v: %v, want %q", name, tt.prefix, tt.user, tt.addr == team, err, tt.want)
			}
		}
	}

	// All later keys of a namespace are more than bob's, and none of another.
	_, err := client(t, team, as("bob")).Get(t.Context(), "a/", clientv3.WithFromKey())
	if err == nil || !strings.Contains(err.Error(), denied) {
		t.Errorf("a range to the end of the namespace: %v", err)
	}
	for user, want := range map[string]int{"root": http.StatusCreated, "bob": http.StatusUnauthorized} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://"+direct+"/v2/keys/k?value=v", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.SetBasicAuth(user, "password")
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("v2 by %s: %s, want %d", user, resp.Status, want)
		}
	}
}

// A watcher at a member is shared only by clients with the same rights, and ends with them.
func TestAuth_WatchersOfOthers(t *testing.T) {
	s, root := secured(t)
	ctx := t.Context()
	addr := run(t, proxy.Options{Endpoints: []string{s.ClientAddr}})
	open := func(change ...func(*clientv3.Config)) clientv3.WatchChan {
		t.Helper()
		events := client(t, addr, change...).Watch(ctx, "a/k", clientv3.WithCreatedNotify())
		if r := <-events; !r.Created || r.Err() != nil {
			t.Fatalf("received %v, %v", r, r.Err())
		}
		return events
	}
	put := func() {
		t.Helper()
		if _, err := root.Put(ctx, "a/k", "v"); err != nil {
			t.Fatal(err)
		}
	}

	ofRoot, ofAlice := open(as("root")), open(as("alice"))
	for user, want := range map[string]string{"bob": fault.PermissionRefused.Text, "": fault.UserEmpty.Text} {
		c := client(t, addr)
		if user != "" {
			c = client(t, addr, as(user))
		}
		if err := watch(ctx, c, "a/k"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("a watcher of %q: %v, want %q", user, err, want)
		}
	}
	put()
	for _, events := range []clientv3.WatchChan{ofRoot, ofAlice} {
		if r := <-events; len(r.Events) != 1 {
			t.Errorf("received %v, %v", r, r.Err())
		}
	}
	if _, err := root.UserRevokeRole(ctx, "alice", "alice"); err != nil {
		t.Fatal(err)
	}
	put()
	if r, open := <-ofAlice; open { // clientv3 does not pass the reason on
		t.Errorf("alice received %v, %v", r, r.Err())
	}
	if r := <-ofRoot; len(r.Events) != 1 {
		t.Errorf("root received %v, %v", r, r.Err())
	}

	// Clients without a user share a watcher until they need one.
	if _, err := root.AuthDisable(ctx); err != nil {
		t.Fatal(err)
	}
	first, second := open(), open()
	wait.For(t, "a shared watcher", func() bool {
		_, text := get(t, "http://"+addr+"/metrics")
		return strings.Contains(text, "etcd_grpc_proxy_watchers_coalescing_total 1\n")
	})
	if _, err := root.AuthEnable(ctx); err != nil {
		t.Fatal(err)
	}
	put()
	for _, events := range []clientv3.WatchChan{first, second} {
		if r := <-events; r.Err() == nil || r.Err().Error() != fault.UserEmpty.Text {
			t.Errorf("after auth enable, received %v, %v", r, r.Err())
		}
	}
}
