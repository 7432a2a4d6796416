package gate

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/usage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A QueueCommand is a command whose writes the state computes, with package queueplan.
type QueueCommand struct {
	Kind    state.Kind
	Command proto.Message

	// Outline passes the checks in place of those writes, which are not known before the command is applied.
	Outline *pb.TxnRequest

	// Request is equal for the attempts of one request; see Writes.ProposeOnce.
	Request []byte
}

// QueueWrites proposes the commands of queues. Metrics, usage and the audit log show them as calls of Txn.
type QueueWrites struct {
	gate *Gate
	txn  *Method
}

// NewQueueWrites returns the QueueWrites of a gate.
func NewQueueWrites(c *Calls) *QueueWrites {
	return &QueueWrites{c.gate, c.Method(pb.KV_ServiceDesc.ServiceName, "Txn")}
}

func (qs *QueueWrites) newWrite(c QueueCommand) (*Write, error) {
	encoded, err := proto.Marshal(c.Command)
	w := &Write{command: state.Command{Kind: c.Kind, Request: c.Outline, Encoded: encoded}, size: len(encoded), sent: c.Request, began: time.Now()}
	qs.gate.Writes.estimate(w)
	return w, err
}

// Propose is Writes.ProposeOnce for the command of a queue. It returns the response, a refusal of package queueplan, or a status.
func (qs *QueueWrites) Propose(ctx context.Context, c QueueCommand) (proto.Message, error) {
	w, err := qs.newWrite(c)
	if err != nil {
		return nil, err
	}
	qs.begin()
	out, err := qs.gate.Writes.propose(ctx, w)
	return qs.end(ctx, w, c.Outline, &out, err)
}

// IsQueueRefusal reports whether an error is a refusal of package queueplan.
func IsQueueRefusal(err error) bool {
	refusal := fault.Of(err)
	return refusal == queueplan.ErrFull || refusal == queueplan.ErrUnknown || refusal == queueplan.ErrLeaseGone || refusal == queueplan.ErrRetired
}

func (qs *QueueWrites) begin() {
	qs.txn.started.Inc()
	qs.txn.received.Inc()
}

// end records a command as a call, and returns the results of Propose.
func (qs *QueueWrites) end(ctx context.Context, w *Write, outline *pb.TxnRequest, out *state.Outcome, err error) (proto.Message, error) {
	refusal, isResult := fault.Of(err), IsQueueRefusal(err)
	if isResult { // the caller handles it, so it must not count as a failed call
		err = nil
	}
	hasFailed := err != nil
	clients := qs.gate.Clients
	cost := usage.Call{Meter: clients.Meter(clients.Of(ctx), KeyOf(outline)), Received: w.size, Writes: len(out.Events) > 0}
	err = qs.txn.End(ctx, w.began, err, cost, func() Messages {
		shown := outline
		if !hasFailed {
			shown = out.Planned.Txn()
		}
		return Messages{Request: shown, RequestBytes: w.size, User: w.User()}
	})
	if isResult {
		return nil, refusal
	}
	return out.Response, err
}

// IsRepetition reports whether the cluster has a record of the call's request ID. It proposes nothing.
func (qs *QueueWrites) IsRepetition(ctx context.Context, c QueueCommand) bool {
	w, err := qs.newWrite(c)
	w.mayWait = true
	return err == nil && qs.gate.Writes.admitRepetition(ctx, w)
}
