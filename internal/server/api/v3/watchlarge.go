package v3

import (
	"errors"
	"iter"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/wire"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// sendLarge sends a revision that is too large to hold in memory. If it is compacted meanwhile, the
// stream ends with an error after which clients resume, and then learn of the compaction.
func (w *watchSender) sendLarge(m watch.Message) error {
	if err := w.send(); err != nil { // flush earlier messages first
		return err
	}
	w.describe(m)
	send := w.sendWhole
	if m.Fragment {
		send = w.sendFragments
	}
	err := send(m.Large)
	if errors.Is(err, fault.Compacted) {
		return fault.LargeRevisionGone
	}
	return err
}

func (w *watchSender) sendFragments(events iter.Seq2[watch.Event, error]) error {
	var pending []watch.Event
	size := 0
	for e, err := range events {
		if err != nil {
			return err
		}
		n := wire.EventBytes(kind(&e), e.Pair, e.Previous)
		if size += n; size >= w.options.ResponseBytesMax && len(pending) > 0 {
			w.response.Fragment = true
			w.addEvents(pending)
			if err := w.send(); err != nil {
				return err
			}
			pending, size = pending[:0], n
		}
		pending = append(pending, e)
	}
	if w.response.Fragment = false; len(pending) > 0 {
		w.addEvents(pending)
	}
	return w.send()
}

// sendWhole sends one response. It reads the events twice, because a message begins with its size.
func (w *watchSender) sendWhole(events iter.Seq2[watch.Event, error]) error {
	piece := wire.AppendWatch(nil, &w.response)
	size, count, limit := len(piece), 0, gate.ResponseLimit(w.stream.Context())
	var scratch []byte
	for e, err := range events {
		if err != nil {
			return err
		}
		scratch = wire.AppendEvent(scratch[:0], kind(&e), e.Pair, e.Previous)
		if size, count = size+len(scratch), count+1; !limit.Allows(count, int64(size)) {
			return fault.TooMuchMemory
		}
	}
	if size == len(piece) {
		return nil // no event is for this watcher
	}
	return w.stream.SendMsg(&rpc.LargeMessage{Size: size, Encode: func(write func([]byte) error) error {
		for e, err := range events {
			if err == nil && len(piece) >= sendBytes {
				err, piece = write(piece), piece[:0]
			}
			if err != nil {
				return err
			}
			piece = wire.AppendEvent(piece, kind(&e), e.Pair, e.Previous)
		}
		return write(piece)
	}})
}
