package queueplan

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

// A Writer receives the operations of a plan, and executes them at one revision once the plan is complete. The state machine's writes
// directly to its keys, and Txn builds a transaction. A Writer may keep its arguments.
type Writer interface {
	// Step begins a group of operations, which is skipped if a key has changed since a revision.
	Step(key []byte, modified int64)

	Put(key, value []byte, lease int64)
	Delete(key []byte)

	// Deliver sets the body of a claim to the value of a key.
	Deliver(key []byte, to *queuepb.Claim)
}

// Txn is the Writer that builds etcd's transaction. The zero value is empty.
type Txn struct {
	Ops   []*pb.RequestOp // of all steps
	steps []step
}

type step struct {
	key      []byte
	modified int64
	first    int // its first index in Ops

	claim *queuepb.Claim // nil unless the step delivers a body
	read  int            // the index of that read within the step
}

// Step implements Writer.
func (t *Txn) Step(key []byte, modified int64) {
	t.steps = append(t.steps, step{key: key, modified: modified, first: len(t.Ops)})
}

// Put implements Writer. A member outlines every job, so the parts of the message share one allocation.
func (t *Txn) Put(key, value []byte, lease int64) {
	m := new(struct {
		op      pb.RequestOp
		kind    pb.RequestOp_RequestPut
		request pb.PutRequest
	})
	m.request.Key, m.request.Value, m.request.Lease = key, value, lease
	m.op.Request, m.kind.RequestPut = &m.kind, &m.request
	t.Ops = append(t.Ops, &m.op)
}

// Delete implements Writer.
func (t *Txn) Delete(key []byte) {
	t.Ops = append(t.Ops, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}})
}

// Deliver implements Writer. It takes effect in Claims.
func (t *Txn) Deliver(key []byte, to *queuepb.Claim) {
	if len(t.steps) > 0 {
		s := &t.steps[len(t.steps)-1]
		s.claim, s.read = to, len(t.Ops)-s.first
	}
	t.Ops = append(t.Ops, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}})
}

// Steps returns a transaction for each step.
func (t *Txn) Steps() []*pb.TxnRequest {
	txns, end := make([]*pb.TxnRequest, len(t.steps)), len(t.Ops)
	for i := len(txns) - 1; i >= 0; i-- {
		s := t.steps[i]
		txns[i], end = ifModified(s.key, pb.Compare_EQUAL, s.modified, t.Ops[s.first:end:end]), s.first
	}
	return txns
}

// Nested returns a transaction in which each step succeeds or fails independently.
func (t *Txn) Nested() *pb.TxnRequest {
	all := new(pb.TxnRequest)
	for _, s := range t.Steps() {
		all.Success = append(all.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: s}})
	}
	return all
}

// Claims returns the claims of the plan with their bodies, given the response to Nested. A claim is nil if another host was faster.
func (t *Txn) Claims(response *pb.TxnResponse) (claims []*queuepb.Claim) {
	for i, s := range t.steps {
		switch executed := response.Responses[i].GetResponseTxn(); {
		case s.claim == nil:
		case !executed.Succeeded:
			claims = append(claims, nil)
		default:
			for _, body := range executed.Responses[s.read].GetResponseRange().GetKvs() {
				s.claim.Body = body.Value
			}
			claims = append(claims, s.claim)
		}
	}
	return claims
}

// outline returns a transaction that reads the queue and has all operations. Its condition always holds, since a quota counts only the
// branch that would run.
func (t *Txn) outline(k Keys) *pb.TxnRequest {
	return ifModified([]byte(k.Last()), pb.Compare_GREATER, -1, t.Ops)
}

// ifModified returns a transaction that compares the revision of a key.
func ifModified(key []byte, result pb.Compare_CompareResult, revision int64, ops []*pb.RequestOp) *pb.TxnRequest {
	m := new(struct {
		txn        pb.TxnRequest
		conditions [1]*pb.Compare
		condition  pb.Compare
		revision   pb.Compare_ModRevision
	})
	m.condition.Key, m.condition.Target, m.condition.Result = key, pb.Compare_MOD, result
	m.condition.TargetUnion, m.revision.ModRevision = &m.revision, revision
	m.txn.Compare, m.txn.Success = append(m.conditions[:0], &m.condition), ops
	return &m.txn
}
