package locks

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestTxnLease_RepetitionDoesNotGrantAgain(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		ctx := metadata.AppendToOutgoingContext(extension.WithTxnLease(within(t), 1), requestid.Header, "once")
		for i, m := range c.Members {
			r, err := pb.NewKVClient(m.User().Conn()).Txn(ctx, txn.If(txn.Created("k", 0), txn.Put("k", nil, 7)))
			must(t, err)
			if !r.Succeeded || extension.LeaseTTL(r) != 2 { // the shortest TTL
				t.Errorf("attempt %d: %v", i, r)
			}
			if _, err := c.Store().Revoke(within(t), 7); (err == nil) != (i == 0) {
				t.Errorf("the revocation after attempt %d: %v", i, err)
			}
		}
	})
}

func TestTxnLease_StaysInTheNamespaceOfAProxy(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		held, err := c.User().ViaProxy("/shop/").Client().Lock(within(t), "l", nil)
		must(t, err)
		for _, method := range []string{"LeaseGrant", "LeaseKeepAlive"} {
			if n := c.Total(`grpc_server_started_total{grpc_method="` + method); n != 0 {
				t.Errorf("%v calls of %s", n, method)
			}
		}
		if r, err := c.Store().Get(within(t), "/shop/l/", clientv3.WithPrefix()); err != nil || len(r.Kvs) != 1 {
			t.Errorf("%v, %v", r, err)
		}
		must(t, held.Unlock())
		if n := c.Total(`grpc_server_started_total{grpc_method="LeaseRevoke`); n != 1 {
			t.Errorf("%v revocations", n)
		}
	})
}

func TestTxnLease_ObeysPermissionsAndQuotasAndIsAudited(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3, Flags: []string{"--audit-log=writes"}}, func(t *testing.T, c *cluster.Cluster) {
		c.EnableUsers(map[string][]string{"shop": {"readwrite --prefix /shop/"}})
		m := c.Members[0]
		if code, _, errs := m.User().Try("quota set --for-user shop --leases 1 --user root:pw"); code != 0 {
			t.Fatal(errs)
		}
		p := m.User().As("shop").Client()
		if _, err := p.Lock(within(t), "/other/l", nil); !kvstore.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("without a permission: %v", err)
		}
		held, err := p.Lock(within(t), "/shop/first", nil) // so the denied request has left no lease
		must(t, err)
		defer held.Unlock()
		time.Sleep(3 * time.Second)
		log, err := os.ReadFile(filepath.Join(m.DataDir, "audit.log"))
		must(t, err)
		grants := 0
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "LeaseGrant") && strings.Contains(line, `"shop"`) {
				grants++
			}
		}
		if grants != 1 {
			t.Errorf("%d grants in the audit log:\n%s", grants, log)
		}
		if _, err := p.Lock(within(t), "/shop/second", nil); err == nil || !strings.Contains(err.Error(), fault.LeaseQuota.Text) {
			t.Errorf("at the quota: %v", err)
		}
	})
}
