package queue

import (
	"context"
	"strconv"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestEndDelays_EndsADelayAsSoonAsItIsOverdue(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		const delay = 5 * time.Second
		due := time.Now().Add(delay)
		c.put(Put{Delay: delay})
		time.Sleep(delay - 50*time.Millisecond)
		soon, _, err := (&delayScan{store: c.store.Store}).read(t.Context(), due.Add(time.Hour))
		c.check(err)

		c.check(endDelays(t.Context(), c.store.Store, soon))
		if late := time.Since(due); late < clockMargin || late > clockMargin+delayInterval {
			t.Errorf("the delay has ended %v after it was due", late)
		}
	})
}

// electedMember leads from a time on.
type electedMember struct {
	storeMember
	at time.Time
}

func (m electedMember) LeaseEpoch() LeaseEpoch {
	if time.Now().Before(m.at) {
		return LeaseEpoch{}
	}
	return LeaseEpoch{Term: 2}
}

func TestSuperviseDelays_EndsOverdueDelaysSoonAfterAnElection(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		due := time.Now().Add(-clockMargin).Format(time.RFC3339Nano)
		for i := range 20 {
			c.store.Write(txn.Put(keysOf(strconv.Itoa(i)).Of(queueplan.Delays, 1), []byte(due), 0))
		}
		distant := c.store.Client(func(call memstore.Call) error {
			if r, ok := call.Request.(*pb.RangeRequest); !ok || !r.Serializable {
				time.Sleep(100 * time.Millisecond)
			}
			return call.Execute()
		})
		m := NewModule(route.Host{Store: distant, HasKeys: func(string) bool { return true }})
		m.RunAt(electedMember{at: time.Now().Add(time.Millisecond)})

		ctx, cancel := context.WithTimeout(t.Context(), 600*time.Millisecond)
		defer cancel()
		m.superviseDelays(ctx)
		if left := c.store.Keys(Prefix); len(left) > 0 {
			t.Errorf("%d delays remain", len(left))
		}
	})
}
