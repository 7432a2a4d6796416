package merge

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/wire"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// tooLarge is the reason for canceling the watchers of a revision that exceeds WatchOptions.Limit.
const tooLarge = "kvorum: a revision is too large for the memory of the proxy: read the keys again, or watch a member"

// receiveWhole returns the next response of a member, with the events of all its fragments. If they exceed the limit,
// it returns none of them, and the response remains a fragment. Only one stream gathers fragments at a time.
func (w *Watches) receiveWhole(ctx context.Context, from pb.Watch_WatchClient) (whole *pb.WatchResponse, err error) {
	if whole, err = from.Recv(); err != nil || !whole.Fragment {
		return whole, err
	}
	select {
	case w.gathering <- struct{}{}:
		defer func() { <-w.gathering }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	events, bytes := len(whole.Events), int64(proto.Size(whole))
	for whole.Fragment {
		next, err := from.Recv()
		if err != nil {
			return nil, err
		}
		events, bytes, whole.Fragment = events+len(next.Events), bytes+int64(proto.Size(next)), next.Fragment
		if w.options.Limit.Allows(events, bytes) {
			whole.Events = append(whole.Events, next.Events...)
		} else {
			whole.Events = nil
		}
	}
	whole.Fragment = !w.options.Limit.Allows(events, bytes)
	return whole, nil
}

// handleTooLarge cancels the cursor of a response whose events were dropped.
func (w *Watches) handleTooLarge(s *memberStream, m *pb.WatchResponse) {
	if c := s.running[m.WatchId]; c != nil {
		w.options.Logger.Warn("canceling watchers: a revision is too large for the memory of the proxy",
			"key", c.spec.key, "watchers", len(c.watchers))
		w.handleCanceled(c, &pb.WatchResponse{Header: m.Header, CancelReason: tooLarge})
	}
}

// fragmentBytes returns the size of the encoded events that fit into bytesMax, but at least of one.
func fragmentBytes(events []byte, bytesMax int) (size int) {
	for size < len(events) {
		_, _, n := protowire.ConsumeField(events[size:])
		if size > 0 && size+n > bytesMax {
			break
		}
		size += n
	}
	return size
}

// inPiecesBytes is the size of the events above which a response is sent in pieces.
const inPiecesBytes = 2 << 20

// sendLarge sends a response in pieces, so that its clients share one copy of the events.
func sendLarge(stream watchStream, r response) error {
	const pieceBytes = 128 << 10
	head := wire.AppendWatch(nil, r.WatchResponse)
	return stream.SendMsg(&rpc.LargeMessage{Size: len(head) + len(r.events), Encode: func(write func([]byte) error) error {
		err := write(head)
		for piece := range slices.Chunk(r.events, pieceBytes) {
			if err == nil {
				err = write(piece)
			}
		}
		return err
	}})
}
