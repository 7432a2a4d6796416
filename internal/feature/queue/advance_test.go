package queue

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestAdvance_LeavesANewJobToAWaitingWorker(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		c.put(Put{})
		c.put(Put{})
		advance := func(done *Claim) *Claim {
			next, gone, err := c.module.queue(name).advance(t.Context(), c.caller, Take{}, done.Receipt.String())
			if err != nil || gone {
				t.Fatalf("the acknowledgment has failed: gone %v, %v", gone, err)
			}
			return next
		}
		second := advance(c.take(Take{}, 1))
		if second == nil || second.ID != 2 {
			t.Fatalf("without a waiting worker, the next claim is %+v", second)
		}

		// The room of the waiting worker counts the third job only after the busy worker has finished.
		var counts chan struct{}
		slow := c.as("slow", func(call memstore.Call) error {
			if _, isCount := call.Request.(*pb.TxnRequest); isCount && counts != nil {
				<-counts
			}
			return call.Execute()
		})
		var waiting sync.WaitGroup
		waiting.Go(func() { slow.take(Take{Wait: time.Minute}, 3) })
		synctest.Wait()
		counts = make(chan struct{})
		c.put(Put{})
		if next := advance(second); next != nil {
			t.Errorf("the busy worker has taken job %d", next.ID)
		}
		close(counts)
		waiting.Wait()
		c.wantCounts(Info{Claimed: 1, Total: 3})
	})
}
