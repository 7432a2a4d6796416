package kvorumtest_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/kvorumtest"
)

// CoreDNS fails for a whole folder if one of its keys is a marker.
func TestV2Write_LeavesNoMarkerForV3Readers(t *testing.T) {
	t.Parallel()
	c := kvorumtest.Start(t, 1)
	if _, err := c.Client().Put(t.Context(), "/dns/web/n1", "{}"); err != nil {
		t.Fatal(err)
	}
	base := "http://" + strings.TrimPrefix(c.Endpoints()[0], "http://") + "/v2/keys"
	for _, path := range []string{"/dns/db/n1?noMarkers=true", "/dns/db/n2", "/dns/web/n2", "/own/n1"} {
		body := strings.NewReader(url.Values{"value": {"{}"}}.Encode())
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPut, base+path, body)
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		response, err := http.DefaultClient.Do(request)
		if err != nil || response.StatusCode != http.StatusCreated {
			t.Fatalf("PUT %s: %v, %v", path, response, err)
		}
		response.Body.Close()
	}
	all, err := c.Client().Get(t.Context(), "/", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	var keys []string
	for _, kv := range all.Kvs {
		keys = append(keys, string(kv.Key))
	}
	if got, want := strings.Join(keys, " "), "/dns/db/n1 /dns/db/n2 /dns/web/n1 /dns/web/n2 /own/ /own/n1"; got != want {
		t.Errorf("the keys are %s, want %s", got, want)
	}
}

func TestV2Write_MarksDirectoriesOnRequest(t *testing.T) {
	t.Parallel()
	c := kvorumtest.Start(t, 1, "--v2-mark-directories", "--bcrypt-cost=4")
	ctx, client := t.Context(), c.Client()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(client.Put(ctx, "/app/dir/a", "1"))
	must(client.Put(ctx, "/dns/a", "1"))
	must(client.UserAdd(ctx, "root", "secret"))
	must(client.UserGrantRole(ctx, "root", "root"))
	must(client.RoleAdd(ctx, "app"))
	must(client.RoleGrantPermission(ctx, "app", "/app/dir/b", "", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(client.UserAdd(ctx, "alice", "secret"))
	must(client.UserGrantRole(ctx, "alice", "app"))
	must(client.AuthEnable(ctx))

	base := "http://" + strings.TrimPrefix(c.Endpoints()[0], "http://") + "/v2/keys"
	for _, step := range []struct {
		user, method, path string
		want               int
	}{
		{"root", http.MethodPut, "/dns/b?value=1&noMarkers=true", http.StatusCreated},
		{"root", http.MethodDelete, "/dns/a", http.StatusOK},
		{"root", http.MethodDelete, "/dns/b", http.StatusOK},
		{"root", http.MethodGet, "/dns", http.StatusNotFound},

		{"alice", http.MethodPut, "/app/dir/b?value=1", http.StatusCreated},
		{"root", http.MethodDelete, "/app/dir/a", http.StatusOK},
		{"alice", http.MethodDelete, "/app/dir/b", http.StatusOK},
		{"root", http.MethodGet, "/app/dir", http.StatusOK},
		{"root", http.MethodDelete, "/app/dir?dir=true", http.StatusOK},
		{"root", http.MethodGet, "/app", http.StatusOK},
	} {
		request, _ := http.NewRequestWithContext(ctx, step.method, base+step.path, nil)
		request.SetBasicAuth(step.user, "secret")
		response, err := http.DefaultClient.Do(request)
		if err != nil || response.StatusCode != step.want {
			t.Fatalf("%s %s: %v, %v; want status %d", step.method, step.path, response, err, step.want)
		}
		response.Body.Close()
	}
}
