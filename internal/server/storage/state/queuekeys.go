package state

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// queueKeys is the keys of one queue as the planner sees them. It is a queueplan.Reader with the permissions of a principal, and a
// queueplan.Writer. A refused command must change nothing, so it collects the writes for batch.executePlan.
type queueKeys struct {
	queueplan.Keys
	keys   mvcc.View
	access Access // unrestricted if the principal may read and write the whole queue

	key, end []byte // buffers for the current range

	plan  Plan
	steps int
}

// Plan is the operations of a command of a queue.
type Plan []plannedOp

type plannedOp struct {
	action     action
	key, value []byte
	lease      int64
	claim      *queuepb.Claim // receives the value that is delivered
}

type action byte

const (
	puts action = iota
	deletes
	delivers
)

// Txn returns the operations as a transaction, for logs.
func (p Plan) Txn() *pb.TxnRequest {
	var t queueplan.Txn
	for _, op := range p {
		switch op.action {
		case puts:
			t.Put(op.key, op.value, op.lease)
		case deletes:
			t.Delete(op.key)
		case delivers:
			t.Deliver(op.key, op.claim)
		}
	}
	return &pb.TxnRequest{Success: t.Ops}
}

// openQueue returns the keys for the current command. The commands of a batch share their memory.
func (b *batch) openQueue(prefix []byte) *queueKeys {
	if b.queue == nil {
		b.queue = new(queueKeys)
	}
	return b.queue.open(prefix, b.keys.View(), b.access)
}

func (q *queueKeys) open(prefix []byte, keys mvcc.View, access Access) *queueKeys {
	if string(q.Keys) != string(prefix) {
		q.Keys = queueplan.Keys(prefix)
	}
	q.keys, q.access, q.plan, q.steps = keys, access, q.plan[:0], 0
	q.end = append(append(q.end[:0], prefix...), 0xff) // in each key, a letter follows the prefix
	if access.ReadWrite(prefix, q.end) == nil {
		q.access = Access{}
	}
	return q
}

func (q *queueKeys) read(ranges ...queueplan.Range) ([]queueplan.Result, error) {
	results := make([]queueplan.Result, len(ranges))
	for i, r := range ranges {
		if r.Key == r.End {
			continue
		}
		q.key, q.end = append(q.key[:0], r.Key...), append(q.end[:0], r.End...)
		if err := q.access.Read(q.key, q.end); err != nil {
			return nil, err
		}
		result := &results[i]
		add := func(key string, mod Revision) {
			if result.Pairs == nil {
				result.Pairs = make([]queueplan.Pair, 0, r.Limit)
			}
			result.Pairs = append(result.Pairs, queueplan.Pair{Key: key, Modified: int64(mod), Source: q})
		}
		if r.End != "" {
			result.Count = int64(q.keys.First(r.Key, r.End, int(r.Limit), add))
		} else if p := q.keys.Get(q.key); p.Exists() {
			result.Count = 1
			add(r.Key, p.Mod)
		}
	}
	return results, nil
}

// ValueOf implements queueplan.Source.
func (q *queueKeys) ValueOf(key string) ([]byte, error) {
	q.key = append(q.key[:0], key...)
	return q.keys.Get(q.key).Value()
}

// Step implements queueplan.Writer. No key changes while a command is planned.
func (q *queueKeys) Step([]byte, int64) { q.steps++ }

// Put implements queueplan.Writer.
func (q *queueKeys) Put(key, value []byte, lease int64) {
	q.plan = append(q.plan, plannedOp{action: puts, key: key, value: value, lease: lease})
}

// Delete implements queueplan.Writer.
func (q *queueKeys) Delete(key []byte) { q.plan = append(q.plan, plannedOp{action: deletes, key: key}) }

// Deliver implements queueplan.Writer.
func (q *queueKeys) Deliver(key []byte, to *queuepb.Claim) {
	q.plan = append(q.plan, plannedOp{action: delivers, key: key, claim: to})
}

// executePlan applies a plan completely or not at all, and completes its response.
func (b *batch) executePlan(q *queueKeys, response proto.Message) (_ Outcome, err error) {
	if err := b.checkPlan(q); err != nil {
		return refused(err)
	}

	for _, op := range q.plan {
		if op.action == puts {
			b.store(op.key, op.value, op.lease)
			continue
		}
		switch p := b.keys.Get(op.key); {
		case !p.Exists():
		case op.action == deletes:
			key := string(op.key)
			b.detach(key, p)
			b.keys.Delete(key)
		case b.needsOutcomes:
			if op.claim.Body, err = p.Value(); err != nil {
				return Outcome{}, err
			}
		}
	}

	o := Outcome{Events: b.seal()}
	if b.needsOutcomes {
		o.Response, o.Planned = response, slices.Clone(q.plan)
	}
	return o, nil
}

// checkPlan returns the refusal that the transaction of a plan would get. But a missing lease is queueplan.ErrLeaseGone, because
// fault.LeaseNotFound would be recorded, and the host could not try another lease.
func (b *batch) checkPlan(q *queueKeys) error {
	cost, isAffordable, hasLeases := budget{keys: TxnKeysMax, bytes: TxnBytesMax}, true, true
	var lease int64 // the last one that was checked
	for _, op := range q.plan {
		check := q.access.Write
		if op.action == delivers {
			check, isAffordable = q.access.Read, isAffordable && cost.read(&pb.RangeRequest{Key: op.key}, q.keys)
		}
		if err := check(op.key, nil); err != nil {
			return err
		}
		if op.lease != 0 && op.lease != lease {
			lease, hasLeases = op.lease, hasLeases && b.next.leases.Has(LeaseID(op.lease))
			if err := b.access.WriteLease(LeaseID(lease)); err != nil {
				return err
			}
		}
	}
	switch {
	case !isAffordable && !b.unlimited:
		return fault.TxnTooCostly
	case !hasLeases:
		return queueplan.ErrLeaseGone
	}
	return nil
}
