//go:build process

package crash

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// stored is what a cluster has besides simple keys: a lease, keys of the v2 API, history, users
// and roles.
type stored struct {
	lease    clientv3.LeaseID
	revision int64 // at which the key "history" had its first value
}

// storeAll stores some of everything.
func (c *cluster) storeAll() stored {
	c.t.Helper()
	ctx := c.t.Context()
	var s stored
	must := func(err error) {
		c.t.Helper()
		if err != nil {
			c.t.Fatal(err)
		}
	}
	lease, err := c.c.Grant(ctx, 1_000_000)
	must(err)
	s.lease = lease.ID
	_, err = c.c.Put(ctx, "leased", "1", clientv3.WithLease(lease.ID))
	must(err)
	first, err := c.c.Put(ctx, "history", "first")
	must(err)
	s.revision = first.Header.Revision
	_, err = c.c.Put(ctx, "history", "second")
	must(err)
	_, err = keysV2(ctx, http.MethodPut, c.members[0], "dir/file", "value=1&ttl=1000000")
	must(err)
	_, err = c.c.RoleAdd(ctx, "app")
	must(err)
	_, err = c.c.RoleGrantPermission(ctx, "app", "a", "b", clientv3.PermissionType(clientv3.PermRead))
	must(err)
	_, err = c.c.UserAdd(ctx, "alice", "password")
	must(err)
	_, err = c.c.UserGrantRole(ctx, "alice", "app")
	must(err)
	return s
}

// compare expects a member to have all of it.
func (s stored) compare(t *testing.T, m *clusterMember) {
	t.Helper()
	ctx := t.Context()
	if l, err := m.client.TimeToLive(ctx, s.lease, clientv3.WithAttachedKeys()); err != nil || l.GrantedTTL != 1_000_000 || l.TTL < 900_000 || len(l.Keys) != 1 {
		t.Errorf("%s has the lease %+v, %v", m.name, l, err)
	}
	if r, err := m.client.Get(ctx, "history", clientv3.WithRev(s.revision)); err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != "first" {
		t.Errorf("%s has the history %v, %v", m.name, r, err)
	}
	if file, err := keysV2(ctx, http.MethodGet, m, "dir/file", ""); err != nil || !strings.Contains(file, `"value":"1","expiration":`) {
		t.Errorf("%s has the file %s, %v", m.name, file, err)
	}
	if u, err := m.client.UserGet(ctx, "alice"); err != nil || len(u.Roles) != 1 {
		t.Errorf("%s has the user %v, %v", m.name, u, err)
	}
	if r, err := m.client.RoleGet(ctx, "app"); err != nil || len(r.Perm) != 1 {
		t.Errorf("%s has the role %v, %v", m.name, r, err)
	}
}

func keysV2(ctx context.Context, method string, m *clusterMember, key, body string) (string, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+m.addr+"/v2/keys/"+key, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return string(text), err
}
