package queue

import (
	"net/http"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// The route reports the error of the call with its HTTP status, so this holds for both protocols.
func TestBatchResponse_RefusesOnlyWhatWasSurelyNotAdded(t *testing.T) {
	added, denied := &Submission{Added: &queuepb.PutResponse{Id: 1}}, &Submission{Err: status.Error(codes.PermissionDenied, "denied")}
	for _, unknown := range []error{status.Error(codes.Unknown, "broken"), status.Error(codes.Unavailable, "lost"), route.ErrStopping} {
		for _, first := range []*Submission{added, denied} {
			if r, err := batchResponseOf([]*Submission{first, {Err: unknown}}); err == nil || isRefusal(err) {
				t.Errorf("%v after %v yields %v, %v", unknown, first.Err, r, err)
			}
		}
	}
	if _, err := batchResponseOf([]*Submission{denied, denied}); !isRefusal(err) {
		t.Errorf("two denials yield %v", err)
	}
	r, err := batchResponseOf([]*Submission{added, denied})
	if err != nil || r.Results[0].Id != 1 || r.Results[1].Rejection.GetHttpStatus() != http.StatusForbidden {
		t.Errorf("a denial after an added job yields %v, %v", r, err)
	}
}

// addStaggered adds a batch whose jobs have the delays step, 2*step, and so on.
func (c client) addStaggered(jobs int, step time.Duration, lengthMax int64) (all []*Submission) {
	for i := range jobs {
		all = append(all, &Submission{Index: i, job: &queuepb.Job{
			Delay: int64(i+1) * int64(step), Attempts: 1, LengthMax: lengthMax, Key: []byte(strconv.Itoa(i)), KeyTtl: int64(KeyTTLDefault),
		}})
	}
	q := c.member.queue(name)
	q.add(c.t.Context(), c.caller, all, false, proposal{queue: q, all: all, isBatch: true}.execute)
	return all
}

func TestBatch_WithManyDelaysIsFastAndKeepsItsOrder(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		distant := c.as("", func(call memstore.Call) error {
			time.Sleep(60 * time.Millisecond)
			return call.Execute()
		})
		began := time.Now()
		for i, s := range distant.addStaggered(BatchJobsMax, time.Second, LengthMax) {
			if s.Added.GetId() != int64(i+1) {
				t.Fatalf("job %d: %v, %v", i+1, s.Added, s.Err)
			}
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

func TestBatch_KeepsNoLeasesForJobsThatItHasNotAdded(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		check := func(after string, want int) {
			t.Helper()
			got := 0
			for l := range c.store.View().Leases() {
				if l.Granted > 3600 {
					got++
				}
			}
			if got != want {
				t.Errorf("%d leases of delays after %s, want %d", got, after, want)
			}
			time.Sleep(2 * time.Second) // the next batch needs new leases
		}
		c.addStaggered(20, time.Hour, 5)
		check("a full queue", 5)
		c.addStaggered(5, time.Hour, 5)
		check("duplicates", 5)

		var grants atomic.Int64
		c.as("", func(call memstore.Call) error {
			if _, ok := call.Request.(*pb.LeaseGrantRequest); ok && grants.Add(1) > 10 {
				return status.Error(codes.ResourceExhausted, fault.LeaseQuota.Text)
			}
			return call.Execute()
		}).addStaggered(20, time.Hour, LengthMax)
		check("the quota of leases", 5)
	})
}

func TestBatch_KeepsALeaseThatAnotherJobShares(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		c.put(Put{Delay: time.Hour})
		c.addStaggered(2, time.Hour, 1)
		c.takeAfter(time.Hour, 1)
	})
}
