package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// The commands of queues contain no transaction, but what package queueplan needs to compute one from the current keys. That
// transaction is then applied like a client's; see docs/decisions/0033-queues.md.

// queueFanOut is the queueplan.Finder.FanOut of commands. Counts need no round trip here, so a small one does the least work.
const queueFanOut = 4

func (b *batch) enqueue(c *queuepb.EnqueueCommand) (Outcome, error) {
	txn, results, err := queueplan.Enqueue(queueReader(b.keys.View(), b.access), queueplan.Keys(c.Prefix), c)
	if err != nil {
		return refused(err)
	}
	added := results[0]
	if added.Refusal != nil {
		return refuse(added.Refusal), nil
	}

	b.recordFact(added.ID)
	o, err := b.planned(txn)

	if o.Planned != nil {
		o.Response = &queuepb.PutResponse{Id: added.ID, Duplicate: added.Duplicate}
	}
	return o, err
}

func (r *replay) enqueue(*queuepb.EnqueueCommand) (*queuepb.PutResponse, error) {
	return &queuepb.PutResponse{Id: r.fact(), Duplicate: true}, nil
}

func (b *batch) claim(c *queuepb.ClaimCommand) (Outcome, error) {
	if len(c.Claimants) > queueplan.ClaimantsMax {
		return refuse(fault.Malformed), nil
	}
	finder := queueplan.Finder{Read: queueReader(b.keys.View(), b.access), Keys: queueplan.Keys(c.Prefix), FanOut: queueFanOut}
	p, err := queueplan.Claim(&finder, c)
	if err != nil {
		return refused(err)
	}

	b.recordFlag(p.Incomplete)
	b.recordFact(int64(len(p.Receipts)))
	for _, receipt := range p.Receipts {
		b.recordFact(receipt.ID)
		b.recordFact(receipt.Seconds)
		b.recordFact(receipt.Random)
	}
	o, err := b.planned(p.Txn)

	if o.Planned != nil {
		o.Response = &queuepb.ClaimResponse{Claims: p.Claims(o.Planned.Response), Incomplete: p.Incomplete, Recorded: b.recording}
	}
	return o, err
}

// claim reads the current keys instead of their history, since a claim that has ended must not be delivered.
func (r *replay) claim(c *queuepb.ClaimCommand) (*queuepb.ClaimResponse, error) {
	response := &queuepb.ClaimResponse{Incomplete: r.fact() != 0, Recorded: true, Repeated: true}
	for range min(r.fact(), queueplan.ClaimantsMax) {
		receipt := queueplan.Receipt{ID: int64(uint64(r.fact()) % queueplan.IDEnd), Seconds: r.fact(), Random: r.fact()}
		claim, err := queueplan.Recall(queueReader(r.keys, r.access), queueplan.Keys(c.Prefix), receipt)
		if err != nil {
			return nil, err
		}
		response.Claims = append(response.Claims, claim)
	}
	return response, nil
}

// planned applies a transaction, which may be nil. The outcome has Planned if it needs a response.
func (b *batch) planned(txn *pb.TxnRequest) (Outcome, error) {
	if txn == nil {
		txn = new(pb.TxnRequest)
	}
	o, err := b.txn(txn)
	if o.Refusal == fault.LeaseNotFound { // that refusal would be recorded, and the host could not try another lease
		o.Refusal = queueplan.ErrLeaseGone
	}
	if response, ok := o.Response.(*pb.TxnResponse); ok {
		o.Planned = &queueplan.Executed{Request: txn, Response: response}
	}
	return o, err
}

// queueReader returns a reader of the keys with the permissions of a principal.
func queueReader(keys mvcc.View, access Access) queueplan.Reader {
	k := &queueKeys{keys: keys, access: access}
	k.key, k.end = k.space[0][:0], k.space[1][:0]
	return k.read
}

// queueKeys is the keys as a planner sees them.
type queueKeys struct {
	keys     mvcc.View
	access   Access
	key, end []byte      // buffers for the current range
	space    [2][80]byte // their first memory, which suffices for most queues
}

func (k *queueKeys) read(ranges ...queueplan.Range) ([]queueplan.Result, error) {
	results := make([]queueplan.Result, len(ranges))
	for i, q := range ranges {
		if q.Key == q.End {
			continue
		}
		k.key, k.end = append(k.key[:0], q.Key...), append(k.end[:0], q.End...)
		if err := k.access.Read(k.key, k.end); err != nil {
			return nil, err
		}
		result := &results[i]
		add := func(key string, mod Revision) {
			if result.Pairs == nil {
				result.Pairs = make([]queueplan.Pair, 0, q.Limit)
			}
			result.Pairs = append(result.Pairs, queueplan.Pair{Key: key, Modified: int64(mod), Source: k})
		}
		if q.End != "" {
			result.Count = int64(k.keys.First(q.Key, q.End, int(q.Limit), add))
		} else if p := k.keys.Get(k.key); p.Exists() {
			result.Count = 1
			add(q.Key, p.Mod)
		}
	}
	return results, nil
}

// ValueOf implements queueplan.Source.
func (k *queueKeys) ValueOf(key string) ([]byte, error) {
	k.key = append(k.key[:0], key...)
	return k.keys.Get(k.key).Value()
}
