package queue

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/quotaclass"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestLeases_HaveTheClassOfTheirCallerAndAFreeID(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		var classes []quotaclass.Class
		c = c.as("", func(call memstore.Call) error {
			if grant, ok := call.Request.(*pb.LeaseGrantRequest); ok {
				if classes = append(classes, quotaclass.OfLease(grant.ID)); len(classes) == 1 {
					return rpctypes.ErrGRPCLeaseExist
				}
			}
			return call.Execute()
		})
		c.put(Put{Key: "k", KeyTTL: TTLDefault})
		c.release(c.take(Take{}, 1), Release{Delay: BackOff})
		want := []quotaclass.Class{quotaclass.ProducerLease, quotaclass.ProducerLease, quotaclass.WorkerLease, quotaclass.WorkerLease}
		if !slices.Equal(classes, want) {
			t.Errorf("classes %v", classes)
		}
	})
}

func TestLeases_WorkersRenewTheLastOneAtTheirLimit(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		limited := c.as("", func(call memstore.Call) error {
			if call.Method == "LeaseGrant" {
				return status.Error(codes.ResourceExhausted, fault.LeaseQuota.Text)
			}
			return call.Execute()
		})
		c.put(Put{})
		c.put(Put{})
		c.put(Put{Delay: time.Hour})
		c.check(c.acknowledge(c.take(Take{}, 1)))
		time.Sleep(10 * time.Second)
		limited.take(Take{}, 2)
		c.takeAfter(TTLDefault, 2)
		if _, err := limited.tryPut(name, Put{Delay: time.Hour}); !coord.Is(err, fault.LeaseQuota) {
			t.Errorf("a producer must not postpone other jobs: %v", err)
		}
	})
}
