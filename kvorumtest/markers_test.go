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
