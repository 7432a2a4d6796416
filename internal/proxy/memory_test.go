//go:build process

package proxy_test

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

func TestRequestMemory_IsASetting(t *testing.T) {
	s := process.Start(t, process.Options{})
	direct := client(t, s.ClientAddr)
	for i := range 8 {
		if _, err := direct.Put(t.Context(), fmt.Sprint("a/", i), strings.Repeat("v", 100_000)); err != nil {
			t.Fatal(err)
		}
	}
	deleteAll := func(limit int64) (*clientv3.DeleteResponse, error) {
		c := client(t, run(t, proxy.Options{Endpoints: []string{s.ClientAddr}, RequestMemory: limit}))
		return c.Delete(t.Context(), "a/", clientv3.WithPrefix(), clientv3.WithPrevKV())
	}
	if _, err := deleteAll(1 << 20); err == nil || !strings.Contains(err.Error(), fault.TooMuchMemory.Text) {
		t.Errorf("above the limit: %v", err)
	}
	if r, err := deleteAll(4 << 20); err != nil || len(r.PrevKvs) != 8 {
		t.Errorf("within the limit: %v", err)
	}
}
