package member

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Many clients renew the leases of a single member, which is restarted.
func TestLeases_AreRenewedAndExpire(t *testing.T) {
	synctest.Test(t, testLeasesAreRenewedAndExpire)
}

func testLeasesAreRenewedAndExpire(t *testing.T) {
	fs := vfs.NewMem()
	open := func(fresh bool) *running {
		m, err := Open(testOptions(fs, fresh, keepFew))
		if err != nil {
			t.Fatal(err)
		}
		return start(m)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	propose := func(m *running, kind state.Kind, q *pb.LeaseGrantRequest) {
		if _, err := m.Propose(ctx, command(t, kind, q)); err != nil {
			t.Fatal(err)
		}
	}
	m := open(true)
	const long, short = 1000, 1
	for id := range int64(100) {
		propose(m, state.LeaseGrant, &pb.LeaseGrantRequest{ID: id + 1, TTL: long})
	}
	var clients sync.WaitGroup
	for n := range 20 {
		clients.Go(func() {
			for id := range state.LeaseID(50) {
				ttls, err := m.Renew(ctx, []state.LeaseID{id + 1, 101, state.LeaseID(n + 2)})
				if err != nil || !slices.Equal(ttls, []int64{long, 0, long}) {
					t.Errorf("renewed for %v, %v", ttls, err)
				}
			}
		})
	}
	clients.Wait()
	if err := m.shutdown(); err != nil {
		t.Fatal(err)
	}
	if _, err := m.Renew(ctx, []state.LeaseID{1}); err != fault.Stopped {
		t.Errorf("renewal after shutdown: %v", err)
	}

	m = open(false)
	granting := time.Now()
	propose(m, state.LeaseGrant, &pb.LeaseGrantRequest{ID: 200, TTL: short})
	left, err := m.Remaining(ctx, []state.LeaseID{1, 200, 201})
	if err != nil || left[0] < long-60 || left[0] > long || left[1] > short || left[2] != -1 {
		t.Errorf("remaining %v, %v", left, err)
	}
	if took := time.Since(granting); left[1] < 0 && took < short*time.Second {
		t.Errorf("no remaining TTL after %v", took)
	}
	propose(m, state.LeaseGrant, &pb.LeaseGrantRequest{ID: 300, TTL: long / 2})
	ids := []state.LeaseID{1, 300}
	m.SortByEnd(ids)
	if ids[0] != 300 {
		t.Errorf("sorted: %v", ids)
	}
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for _, exists := m.View().Lease(200); exists; _, exists = m.View().Lease(200) {
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatal("the lease does not expire")
		}
	}
	if took := time.Since(granting); took < short*time.Second {
		t.Errorf("the lease expired after %v", took)
	}

	// Requests of other members.
	if _, err := m.expiry.renewals.handle(ctx, 2, make([]byte, 7)); err != fault.Malformed {
		t.Errorf("request of seven bytes: %v", err)
	}
	response, err := m.expiry.renewals.handle(ctx, 2, []byte{0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 200})
	if want := []byte{0, 0, 0, 0, 0, 0, long >> 8, long & 0xff, 0, 0, 0, 0, 0, 0, 0, 0}; err != nil || !slices.Equal(response, want) {
		t.Errorf("response %x, %v", response, err)
	}

	response, err = m.expiry.renewals.handle(ctx, 2, []byte{0, 0, 0, 0, 0, 0, 0, 1, partialResults})
	if want := []byte{0, 0, 0, 0, 0, 0, long >> 8, long & 0xff}; err != nil || !slices.Equal(response, want) {
		t.Errorf("response with partial results %x, %v", response, err)
	}

	// A canceled call.
	canceled, cancelCall := context.WithCancel(ctx)
	cancelCall()
	if _, err := m.Renew(canceled, []state.LeaseID{1}); err != nil && err != fault.RequestCanceled {
		t.Errorf("canceled: %v", err)
	}
	if err := m.shutdown(); err != nil {
		t.Fatal(err)
	}
}
