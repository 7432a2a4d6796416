package restore_test

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/server/restore"
)

func TestRestore_EndsRollouts(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	original := start(t, kvorum.Config{DataDir: dir})
	c := original.Client()
	const releases = "/team/kvorum/releases//c/.release/" // behind a proxy with a namespace
	for _, keys := range [][]string{{releases + "lock", releases + "state/rollout"}, {"/c/lock"}} {
		lease, err := c.Grant(ctx, 3600)
		must(t, err)
		for _, key := range keys {
			_, err := c.Put(ctx, key, "", clientv3.WithLease(lease.ID))
			must(t, err)
		}
	}
	o, recovered := options(t, save(t, c)), t.TempDir()
	must(t, original.Close())
	must(t, restore.Run(ctx, o))
	must(t, restore.Recover(ctx, restore.RecoverOptions{From: dir, DataDir: recovered, BumpRevision: 100, Progress: o.Progress}))
	for _, dir := range []string{o.DataDir, recovered} {
		c := start(t, kvorum.Config{DataDir: dir}).Client()
		keys, err := c.Get(ctx, "/", clientv3.WithPrefix())
		must(t, err)
		leases, err := c.Leases(ctx)
		must(t, err)
		if keys.Count != 1 || string(keys.Kvs[0].Key) != "/c/lock" || len(leases.Leases) != 1 {
			t.Errorf("the restored store has %v and %v", keys.Kvs, leases.Leases)
		}
	}
}
