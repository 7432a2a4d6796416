package member

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// The apply loop is blocked while the revocation of one of two leases is committed.
func TestRenew_OvertakesLongApply(t *testing.T) {
	synctest.Test(t, testRenewOvertakesLongApply)
}

func testRenewOvertakesLongApply(t *testing.T) {
	opened, err := Open(testOptions(vfs.NewMem(), true, keepFew))
	if err != nil {
		t.Fatal(err)
	}
	var block atomic.Bool
	blocked, resume := make(chan struct{}), make(chan struct{})
	opened.applied.slow, opened.applied.onSlow = -1, func(time.Duration, int) {
		if block.CompareAndSwap(true, false) {
			close(blocked)
			<-resume
		}
	}
	m := start(opened)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for id := range int64(2) {
		grant := command(t, state.LeaseGrant, &pb.LeaseGrantRequest{ID: id + 1, TTL: 200})
		if _, err := m.Propose(ctx, grant); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(id state.LeaseID, want int64) {
		t.Helper()
		if ttls, err := m.Renew(ctx, []state.LeaseID{id}); err != nil || !slices.Equal(ttls, []int64{want}) {
			t.Errorf("lease %d renewed for %v, %v; want %d", id, ttls, err, want)
		}
	}
	expect(1, 200)
	expect(2, 200)

	var calls sync.WaitGroup
	block.Store(true)
	put := command(t, state.Put, &pb.PutRequest{Key: []byte("k")})
	revoke := command(t, state.LeaseRevoke, &pb.LeaseRevokeRequest{ID: 2})
	calls.Go(func() { _, _ = m.Propose(ctx, put) })
	<-blocked
	calls.Go(func() { _, _ = m.Propose(ctx, revoke) })
	wait.For(t, "the commit of the revocation", func() bool {
		unapplied, _ := m.replica.Lookahead(ctx)
		return slices.ContainsFunc(unapplied, func(c []byte) bool { return slices.Equal(c, revoke) })
	})
	calls.Go(func() { expect(2, 0) })
	expect(1, 200)
	short, end := context.WithTimeout(ctx, 500*time.Millisecond)
	defer end()
	if ttls, err := m.Renew(short, []state.LeaseID{2}); err != fault.Timeout {
		t.Errorf("a revoked lease was renewed for %v, %v", ttls, err)
	}
	expect(1, 200)
	close(resume)
	calls.Wait()
	if err := m.shutdown(); err != nil {
		t.Fatal(err)
	}
}
