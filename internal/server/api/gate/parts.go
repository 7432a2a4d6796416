package gate

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// A Part is one of several queue commands that share a Raft entry. Format 11 has one for each job of a batch.
type Part struct {
	Command proto.Message
	Request []byte // see QueueCommand.Request
	Index   int    // see requestid.OfPart

	// The results of QueueWrites.Propose.
	Response proto.Message
	Refusal  error
}

// A part is the write of a Part. Only the whole is admitted.
type part struct {
	Write
	outcome state.Outcome
}

// ProposeAll proposes commands in one entry, and sets their results. It admits them as one write with the outline of all, so they weigh
// as much as that transaction. An error concerns all commands.
func (qs *QueueWrites) ProposeAll(ctx context.Context, kind state.Kind, outline *pb.TxnRequest, parts []Part) error {
	ws := qs.gate.Writes
	whole := &Write{command: state.Command{Kind: kind, Request: outline}, began: time.Now(), parts: make([]part, len(parts))}
	for i, p := range parts {
		encoded, err := proto.Marshal(p.Command)
		if err != nil {
			return err
		}
		whole.parts[i].Write = Write{
			command: state.Command{Kind: kind, Encoded: encoded}, size: len(encoded), sent: p.Request, began: whole.began,
			isPart: true, index: p.Index,
		}
		whole.size += len(encoded)
	}
	ws.estimate(whole)
	qs.begin()
	out, err := ws.propose(ctx, whole)
	if err != nil {
		_, err = qs.end(ctx, whole, outline, &out, err)
		return err
	}
	for i := range whole.parts {
		if i > 0 {
			qs.begin()
		}
		p := &whole.parts[i]
		parts[i].Response, parts[i].Refusal = qs.end(ctx, &p.Write, outline, &p.outcome, errorOf(kind, &p.outcome))
	}
	return nil
}

// MayHaveParts returns false if the cluster has no record for any of the first parts of the call's request ID.
func (qs *QueueWrites) MayHaveParts(ctx context.Context, count int) bool {
	id, _ := rpc.Header(ctx, requestid.Header)
	if id == "" {
		return false
	}
	ws, c := qs.gate.Writes, state.Command{Kind: state.Txn, Request: new(pb.TxnRequest)}
	if ws.auth.permit(ctx, &c) != nil {
		return true // the user, and so its records, are unknown
	}
	records := state.RequestsOf(ws.backend.View())
	for i := range count {
		c.Identify(requestid.OfPart(id, i), nil, requestid.Position{})
		if records.Has(c.ID) {
			return true
		}
	}
	return false
}

// sendParts proposes the parts of a write that was admitted, and sets their outcomes.
func (ws *Writes) sendParts(ctx context.Context, whole *Write) (_ state.Outcome, err error) {
	group, canGroup := ws.backend.(groupProposer)
	if !canGroup {
		return state.Outcome{}, status.Error(codes.Unimplemented, "kvorum: this server proposes one command at a time")
	}
	commands := make([][]byte, len(whole.parts))
	for i := range whole.parts {
		p := &whole.parts[i].Write
		p.command.Principal = whole.command.Principal
		if err := ws.ids.identify(ctx, p); err != nil {
			return state.Outcome{}, err
		}
		if commands[i], err = p.command.Append(make([]byte, 0, p.command.HeaderBytes()+p.size)); err != nil {
			return state.Outcome{}, err
		}
	}
	outcomes, err := group.ProposeTogether(ctx, commands...)
	if err != nil {
		return state.Outcome{}, ws.limiter.fromBackend(err)
	}
	for i, out := range outcomes {
		whole.parts[i].outcome = out
	}
	return state.Outcome{Index: outcomes[0].Index}, nil
}
