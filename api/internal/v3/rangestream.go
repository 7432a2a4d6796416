package v3

import (
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/rpc"
	"github.com/kvorum/kvorum/state"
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
	return s.sendPieces(stream, view, r)
}

// pieceKeys is the number of keys in the first piece of a stream, when their size is
// not known yet.
const pieceKeys = 10

// sendPieces sends the response to r in pieces of about the size of the largest request.
// All pieces are read from one view, and together they equal the response of Range.
func (s kv) sendPieces(stream grpc.ServerStream, view *state.View, r *pb.RangeRequest) error {
	ctx := stream.Context()
	piece := &pb.RangeRequest{
		Key: r.Key, RangeEnd: r.RangeEnd, Revision: r.Revision,
		KeysOnly: r.KeysOnly, CountOnly: r.CountOnly,
	}
	if piece.Revision <= 0 {
		piece.Revision = int64(view.Revision) // pin the revision, even if a compaction overtakes the stream
	}
	read := func() (state.Answer, error) { return s.gate.Reads.Range(ctx, view, piece) }
	if r.SortTarget != pb.RangeRequest_KEY {
		// The order is by something other than the key, so all pairs are read first.
		whole, err := s.gate.Reads.Range(ctx, view, r)
		if err != nil {
			return err
		}
		rest := whole.Pairs
		read = func() (state.Answer, error) {
			a := whole
			a.Pairs = rest[:min(int64(len(rest)), piece.Limit)]
			rest = rest[len(a.Pairs):]
			a.More = whole.More || len(rest) > 0
			return a, nil
		}
	}
	var message rpc.Messages
	var encoded []byte // the RangeResponse of a piece
	left := r.Limit    // 0: no limit
	keys := int64(pieceKeys)
	for first, total := true, int64(0); ; first = false {
		piece.Limit = keys
		if left > 0 {
			piece.Limit = min(keys, left)
		}
		a, err := read()
		for errors.Is(err, fault.TooMuchMemory) && piece.Limit > 1 { // the values are larger than those before
			piece.Limit /= 2
			a, err = read()
		}
		if err != nil {
			return err
		}
		if first {
			total = a.Count
		}
		got := int64(len(a.Pairs))
		last := !a.More || (left > 0 && got == left)
		encoded = encoded[:0]
		if last {
			encoded, a.Count = s.appendHeader(encoded, a.Revision), total
		} else {
			a.More, a.Count = false, 0
		}
		encoded = state.AppendAnswer(encoded, a)
		message.Add(func(out []byte) []byte {
			out = protowire.AppendTag(out, 1, protowire.BytesType) // range_response
			return protowire.AppendBytes(out, encoded)
		})
		if err := stream.SendMsg(&message); err != nil || last {
			return err
		}

		if left > 0 {
			left -= got
		}
		piece.Key = append(keyOf(a.Pairs[got-1]), 0)
		keys = nextPiece(got, int64(len(encoded)), int64(s.options.RequestBytesMax))
	}
}

// nextPiece returns how many keys make a piece of size want if they are as large as
// those of the last piece. It at most doubles the number, since they may be larger.
func nextPiece(keys, size, want int64) int64 {
	return max(1, min(2*keys, keys*want/max(1, size)))
}

// keyOf returns a copy of the key in an encoded pair, whose first field it is.
func keyOf(pair []byte) []byte {
	key, _ := protowire.ConsumeBytes(pair[1:])
	return slices.Clone(key)
}
