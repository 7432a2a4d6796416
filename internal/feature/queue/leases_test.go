package queue

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestLeases_HaveTheClassOfTheirCallerAndAFreeID(t *testing.T) {
	withQueue(t, func(t *testing.T, c client) {
		var classes []keyspace.QuotaClass
		c = c.as("", func(call memstore.Call) error {
			if grant, ok := call.Request.(*pb.LeaseGrantRequest); ok {
				if classes = append(classes, keyspace.ClassOfLease(grant.ID)); len(classes) == 1 {
					return rpctypes.ErrGRPCLeaseExist
				}
			}
			return call.Execute()
		})
		c.put(Put{Key: "k", KeyTTL: TTLDefault})
		c.release(c.take(Take{}, 1), Release{Delay: BackOff})
		want := []keyspace.QuotaClass{keyspace.ProducerLease, keyspace.ProducerLease, keyspace.WorkerLease, keyspace.WorkerLease}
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
		if _, err := limited.tryPut(name, Put{Delay: time.Hour}); !kvstore.Is(err, fault.LeaseQuota) {
			t.Errorf("a producer must not postpone other jobs: %v", err)
		}
	})
}
