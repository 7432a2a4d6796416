package v3

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/simhook"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

func (s kv) RangeStream(r *pb.RangeRequest, stream grpc.ServerStreamingServer[pb.RangeStreamResponse]) error {
	if err := state.CheckRange(r); err != nil {
		return err
	}
	switch {
	case r.SortOrder == pb.RangeRequest_DESCEND,
		r.SortOrder != pb.RangeRequest_NONE && r.SortTarget != pb.RangeRequest_KEY:
		return fault.StreamSort
	case r.MinModRevision != 0, r.MaxModRevision != 0, r.MinCreateRevision != 0, r.MaxCreateRevision != 0:
		return fault.StreamRevisions
	}
	if err := s.gate.HandBack.ServeOrDivert(stream.Context(), !r.Serializable); err != nil {
		return err
	}
	view, err := s.gate.Reads.View(stream.Context(), !r.Serializable)
	if err != nil {
		return err
	}
	list, err := s.gate.Reads.List(stream.Context(), view, r)
	if err != nil {
		return err
	}
	return s.sendPieces(stream, list)
}

// firstPieceKeys is the number of keys in the first piece of a stream. Each later piece may have twice as many as the one
// before, as with etcd.
const firstPieceKeys = 10

// sendPieces sends a list in pieces, which together equal the response of Range.
func (s kv) sendPieces(stream grpc.ServerStream, list gate.List) error {
	bytesMax := min(gate.ListPieceBytes, int(s.gate.Requests().MaxRequestBytes))
	var message rpc.Messages
	var piece []byte // a RangeResponse
	for keysMax := simhook.Apply(simhook.RangePiece, firstPieceKeys); ; keysMax = min(2*keysMax, bytesMax) {
		piece = piece[:0]
		keys := 0
		done, err := list.Next(func(pair []byte) bool {
			piece = state.AppendPair(piece, pair)
			keys++
			return keys < keysMax && len(piece) < bytesMax
		})
		if err != nil {
			return err
		}
		if done {
			piece = state.AppendAnswer(s.appendHeader(piece, list.Revision), list.Answer)
		}
		const rangeResponse = 1
		message.Grow(protowire.SizeTag(rangeResponse) + protowire.SizeBytes(len(piece)))
		message.Add(func(out []byte) []byte {
			return protowire.AppendBytes(protowire.AppendTag(out, rangeResponse, protowire.BytesType), piece)
		})
		if err := stream.SendMsg(&message); err != nil || done {
			return err
		}
		simhook.RangePiece.Reach()
	}
}
