package gate

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/api/internal/usage"
	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/format/queueplan"
	"github.com/kvorum/kvorum/state"
)

// A Plan is a command from which the state computes a transaction.
type Plan struct {
	Kind    state.Kind
	Command proto.Message

	// Outline passes the checks in place of that transaction, which is not known before the command is applied.
	Outline *pb.TxnRequest

	// Request is equal for the attempts of one request; see Writes.ProposeOnce.
	Request []byte
}

// Plans proposes plans. Metrics, usage and the audit log show them as calls of Txn.
type Plans struct {
	gate *Gate
	txn  *Method
}

// NewPlans returns the Plans of a gate.
func NewPlans(c *Calls) *Plans { return &Plans{c.gate, c.Method(pb.KV_ServiceDesc.ServiceName, "Txn")} }

func (ps *Plans) newWrite(p Plan) (*Write, error) {
	encoded, err := proto.Marshal(p.Command)
	w := &Write{command: state.Command{Kind: p.Kind, Request: p.Outline, Encoded: encoded}, size: len(encoded), sent: p.Request, began: time.Now()}
	ps.gate.Writes.estimate(w)
	return w, err
}

// Propose is Writes.ProposeOnce for a plan. It returns the response, a refusal of package queueplan, or a status.
func (ps *Plans) Propose(ctx context.Context, p Plan) (proto.Message, error) {
	w, err := ps.newWrite(p)
	if err != nil {
		return nil, err
	}
	ps.begin()
	out, err := ps.gate.Writes.propose(ctx, w)
	return ps.end(ctx, w, p.Outline, &out, err)
}

// IsPlanResult reports whether an error is a refusal of package queueplan.
func IsPlanResult(err error) bool {
	refusal := fault.Of(err)
	return refusal == queueplan.ErrFull || refusal == queueplan.ErrUnknown || refusal == queueplan.ErrLeaseGone
}

func (ps *Plans) begin() {
	ps.txn.started.Inc()
	ps.txn.received.Inc()
}

// end records a plan as a call, and returns the results of Propose.
func (ps *Plans) end(ctx context.Context, w *Write, outline *pb.TxnRequest, out *state.Outcome, err error) (proto.Message, error) {
	call := Messages{Request: outline, RequestBytes: w.size, User: w.User()}
	refusal, isResult := fault.Of(err), IsPlanResult(err)
	switch {
	case isResult: // the caller handles it, so it must not count as a failed call
		call.Request, err = new(pb.TxnRequest), nil
	case out.Planned != nil:
		call.Request, call.Response = out.Planned.Request, out.Planned.Response
	case err == nil: // a repetition, which has written nothing
		call.Request = new(pb.TxnRequest)
	}
	clients := ps.gate.Clients
	cost := usage.Call{Meter: clients.Meter(clients.Of(ctx), KeyOf(outline)), Received: w.size, Writes: len(out.Events) > 0}
	err = ps.txn.End(ctx, w.began, err, cost, func() Messages { return call })
	if isResult {
		return nil, refusal
	}
	return out.Response, err
}

// IsRepetition reports whether the cluster has a record of the call's request ID. It proposes nothing.
func (ps *Plans) IsRepetition(ctx context.Context, p Plan) bool {
	w, err := ps.newWrite(p)
	w.mayWait = true
	return err == nil && ps.gate.Writes.admitRepetition(ctx, w)
}
