package gate

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/format/requestid"
	"github.com/kvorum/kvorum/rpc"
	"github.com/kvorum/kvorum/state"
)

// markerPut is the method under which the markers of jobs are recorded.
var markerPut = &Method{name: pb.KV_Put_FullMethodName}

// HasMarkers reports whether a call has a queuepb.MarkersHeader that is honored.
func HasMarkers(ctx context.Context) bool {
	_, found := rpc.Header(ctx, queuepb.MarkersHeader)
	return found && isDelegated(ctx)
}

// ProposeWithMarkers is Writes.Propose for a transaction whose call HasMarkers. Unless the present state proves that the IDs of all
// markers are new, it proposes nothing, and returns queuepb.ErrUnmarked.
func (g *Gate) ProposeWithMarkers(ctx context.Context, txn *pb.TxnRequest) (state.Outcome, error) {
	var all queuepb.Markers
	header, _ := rpc.Header(ctx, queuepb.MarkersHeader)
	principal, _, err := g.Auth.identify(ctx, g.backend.View(), time.Now())
	if err != nil || proto.Unmarshal([]byte(header), &all) != nil {
		return state.Outcome{}, queuepb.ErrUnmarked
	}

	var preludes []*prelude
	records := state.RequestsOf(g.backend.View())
	oldest := records.End
	for _, marker := range all.Markers {
		put := &pb.PutRequest{Key: all.Key, Value: marker.Digest}
		encoded, _ := proto.Marshal(put) // bytes always encode
		since := requestid.ParsePosition(marker.Position)
		p := &prelude{Write: g.Writes.newWrite(state.Put, put, nil), method: markerPut, declined: queuepb.ErrUnmarked}
		p.command.Principal = principal
		p.command.Identify(marker.Id, encoded, since)
		switch {
		case records.Has(p.command.ID):
			return state.Outcome{}, queuepb.ErrUnmarked
		case since.History == 0, since.History != records.End.History: // R7
			return state.Outcome{}, queuepb.ErrUnmarked
		case since.Offset < records.Start, since.Offset > records.End.Offset: // R6
			return state.Outcome{}, queuepb.ErrUnmarked
		}
		preludes, oldest.Offset = append(preludes, p), min(oldest.Offset, since.Offset)
	}

	// Records may be dropped until the entry is applied. With this position, the transaction is refused whenever a marker is.
	w := g.Writes.newWrite(state.Txn, txn, nil)
	w.command.Identify(requestid.New(), nil, oldest)
	out, err := g.proposeAfter(ctx, &w, preludes...)
	if fault.Of(err) == fault.AttemptTooOld {
		err = queuepb.ErrUnmarked
	}
	return out, err
}
