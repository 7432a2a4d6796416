package app

import (
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestExplain_UnhealthyCluster(t *testing.T) {
	f := new(App).Explain(t.Context(), clientv3.Config{}, rpctypes.ErrUnhealthy)
	if strings.Contains(f.Hint, "quorum") || !strings.Contains(f.Hint, "member remove") {
		t.Errorf("two of three members run, and the hint is %q", f.Hint)
	}
}
