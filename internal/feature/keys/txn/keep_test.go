package txn

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
)

// hungLeases never responds to a renewal.
type hungLeases struct{ pb.LeaseClient }

func (hungLeases) LeaseKeepAlive(ctx context.Context, _ ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// withKeeper runs a test with the keeper of a client in a large fleet. keep calls Keep with one lease.
func withKeeper(t *testing.T, test func(t *testing.T, k *Keeper, keep func(wake <-chan struct{}))) {
	synctest.Test(t, func(t *testing.T) {
		k := &Keeper{Store: kvstore.Store{Lease: hungLeases{}, Holdings: new(heartbeat.Holdings), Budget: new(heartbeat.Budget)}}
		k.Store.Budget.Observe(&heartbeatpb.Offer{IntervalMs: 3000})
		defer k.Store.Holdings.Carry()()
		test(t, k, func(wake <-chan struct{}) {
			h := heartbeat.Holding{Parts: []*heartbeatpb.Holding{{Leases: []int64{7}}}, Period: time.Second, Renewed: time.Now()}
			k.Keep(t.Context(), h, wake, func(heartbeat.Result) bool { return true })
		})
	})
}

func TestKeeper_LetsItsOwnerWriteWhileARenewalHangs(t *testing.T) {
	withKeeper(t, func(t *testing.T, k *Keeper, keep func(<-chan struct{})) {
		began, wake := time.Now(), make(chan struct{})
		time.AfterFunc(3*time.Second, func() { close(wake) })
		keep(wake)
		if took := time.Since(began); took != 3*time.Second {
			t.Errorf("Keep has returned after %v", took)
		}
		if request, _ := k.Store.Holdings.Begin(time.Second); len(request.Holdings) != 1 {
			t.Errorf("while its owner writes, the heartbeat has the holdings %v", request.Holdings)
		}
		k.Drop()
		if request, _ := k.Store.Holdings.Begin(time.Second); len(request.Holdings) != 0 {
			t.Errorf("after Drop, the heartbeat has the holdings %v", request.Holdings)
		}
	})
}

func TestKeeper_DropsAHoldingThatAnotherProcessHasChanged(t *testing.T) {
	withKeeper(t, func(t *testing.T, k *Keeper, keep func(<-chan struct{})) {
		time.AfterFunc(time.Second, func() {
			_, finish := k.Store.Holdings.Begin(time.Second)
			finish(&heartbeatpb.Response{Intact: []bool{false}})
		})
		began := time.Now()
		keep(nil)
		if k.IsCarried() || time.Since(began) != time.Second {
			t.Errorf("after %v, the holding is carried: %t", time.Since(began), k.IsCarried())
		}
	})
}

func TestKeeper_CountsTheRenewalsDuringItsOwnersWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := &Keeper{Store: kvstore.Store{Holdings: new(heartbeat.Holdings)}}
		h := heartbeat.Holding{Parts: []*heartbeatpb.Holding{{Leases: []int64{7}}}, Period: time.Second, Renewed: time.Now()}
		changed := make(chan struct{})
		close(changed)
		k.Keep(t.Context(), h, changed, nil)

		time.Sleep(5 * time.Second) // the write is slow
		_, finish := k.Store.Holdings.Begin(time.Second)
		finish(&heartbeatpb.Response{Intact: []bool{true}})
		began := time.Now()
		k.Keep(t.Context(), h, nil, nil)
		if took := time.Since(began); took != h.Period {
			t.Errorf("the next renewal is due after %v", took)
		}
	})
}

func TestKeeper_ReportsFailedRenewalsUntilItsOwnerHasToCheckTheKeys(t *testing.T) {
	withKeeper(t, func(t *testing.T, k *Keeper, keep func(<-chan struct{})) {
		k.Store.Budget.Observe(nil)
		began := time.Now()
		var failures []time.Duration
		k.Failed = func(error) { failures = append(failures, time.Since(began)) }
		keep(nil)
		// The renewal begins after half of the TTL, and gets a second.
		if took := time.Since(began); len(failures) < 3 || failures[0] != 2500*time.Millisecond || took > (uncheckedMax+3)*time.Second {
			t.Errorf("renewals have failed after %v, and Keep has returned after %v", failures, took)
		}
	})
}
