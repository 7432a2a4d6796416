//go:build process

package world

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// alertCallsMax limits the pending writes of meetFaults. They accumulate during an outage, whereas failingPacketsMax assumes a
// constant load.
const alertCallsMax = 6

// meetFaults starts calls just before each fault, which the random load would rarely do: writes, whose responses may then
// be lost, a watcher that has to resume before its first event, and a lease that ends together with those of the other programs.
func (p *program) meetFaults(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	var pending atomic.Int64
	start := func(call func()) {
		if pending.Load() < alertCallsMax {
			calls.Go(both(call, raise(&pending)))
		}
	}
	for {
		select {
		case <-ctx.Done():
			return
		case length := <-p.alerts:
			start(func() { p.writeUntilFault(ctx, p.putOnce) })
			start(func() { p.writeUntilFault(ctx, p.grantOnce) })
			if p.w.runs(jobsWorkload) {
				start(func() { p.enqueueOne(ctx) })
			}
			if p.w.runs(keysWorkload) {
				calls.Go(func() { p.watchFromNow(ctx, length+busyTime) })
				start(func() { p.putExpiring(ctx) })
			}
		}
	}
}

// writeUntilFault sends one write after the other, so that the announced fault interrupts one. Their deadline outlasts
// most faults. write returns an error if it was executed twice.
func (p *program) writeUntilFault(ctx context.Context, write func(context.Context) error) {
	ctx, cancel := context.WithTimeout(ctx, 3*ttl)
	defer cancel()
	w := p.w
	for end := w.now() + alertLatencies*w.latency(); w.now() < end; time.Sleep(w.latency()) {
		w.broken(writesOnce, write(ctx))
	}
}

// putOnce sends a put alone, or at any place in a transaction.
func (p *program) putOnce(ctx context.Context) error {
	key, value, random := "/shop/once/"+p.name, p.w.newName("v"), p.w.newRandom()
	op, never := clientv3.OpPut(key, value, clientv3.WithPrevKV()), []clientv3.Cmp{clientv3.Compare(clientv3.Version(key), "<", 0)}
	for range random.IntN(3) {
		op = pick(random, []clientv3.Op{clientv3.OpTxn(nil, []clientv3.Op{op}, nil), clientv3.OpTxn(never, nil, []clientv3.Op{op})})
	}
	r, _ := p.client.Do(ctx, op) // it is empty after an error
	put := (*pb.PutResponse)(r.Put())
	for txn := (*pb.TxnResponse)(r.Txn()); txn != nil; txn = txn.Responses[0].GetResponseTxn() {
		put = txn.Responses[0].GetResponsePut()
	}
	if string(put.GetPrevKv().GetValue()) == value {
		return fmt.Errorf("a put of %s has replaced its own value: %v", p.name, put.PrevKv)
	}
	return nil
}

// grantOnce covers the writes that create no revision, and thus no event for the model.
func (p *program) grantOnce(ctx context.Context) error {
	id := 1<<40 + p.w.unique.Add(1)
	_, err := cluster.Of(p.client.Etcd()).Store.Lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: 3})
	if kvstore.Is(err, rpctypes.ErrLeaseExist) {
		return fmt.Errorf("a grant of %s has found its own lease %d", p.name, id)
	}
	return nil
}

// expiringPrefix has keys that only the end of their leases deletes. Generated keys are usually overwritten before that.
const expiringPrefix = "/shop/expiring/"

func (p *program) putExpiring(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if lease, err := p.client.Grant(ctx, 3); err == nil {
		_, _ = p.client.Put(ctx, p.w.newName(expiringPrefix), "", clientv3.WithLease(lease.ID)) // checkClientLeaks counts what is left
	}
}

func (p *program) watchFromNow(ctx context.Context, length time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, length)
	defer cancel()
	via, g := newClientProtocol(p.client), p.w.history.latest()
	s := p.newSession(shopUser, via)
	q := s.generator(g, p.w.newRandom()).Watch()
	q.StartRevision = 0
	s.watchWithTwins(ctx, via, g, q, 0)
}

// alertLatencies is the longest time between the announcement of a step and its begin, in units of world.latency.
const alertLatencies = 24

// alertPrograms announces a step to meetFaults, starts an edit of the folder, and waits for one or a few round trips.
func (w *world) alertPrograms(length time.Duration) {
	w.running.Go(w.editUnlessLagging)
	for _, name := range w.programNames() {
		if p, err := w.program(name); err == nil {
			select {
			case p.alerts <- min(length, 2*ttl):
			default:
			}
		}
	}
	time.Sleep(time.Duration(4+w.newRandom().IntN(alertLatencies-4)) * w.latency())
}
