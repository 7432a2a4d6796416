package replica

import (
	"context"
	"math"

	pb "go.etcd.io/raft/v3/raftpb"
)

// lookahead is the Waiter of a call of Lookahead.
type lookahead[R any] struct {
	*singleWaiter[R]
	unapplied []*pb.Entry // set before the call ends
}

// Lookahead is a Barrier that does not wait for a long apply. If the entries that were committed before the call are
// not applied within two ticks, it returns their commands instead. Some of those may be applied by then. The caller
// must not change them.
func (r *Replica[R]) Lookahead(ctx context.Context) (unapplied [][]byte, err error) {
	w := &lookahead[R]{singleWaiter: newSingleWaiter[R](ctx)}
	r.BarrierAll(w, 1)
	if _, err := w.wait(); err != nil {
		return nil, err
	}
	return w.commands(), nil
}

// Lookahead starts a call of Replica.Lookahead. unapplied returns its result once the call has ended.
func (s *Stepper[R]) Lookahead() (_ *Call[R], unapplied func() [][]byte) {
	w := &lookahead[R]{}
	return startCall(func(single *singleWaiter[R]) {
		w.singleWaiter = single
		s.r.BarrierAll(w, 1)
	}), w.commands
}

func (w *lookahead[R]) commands() (all [][]byte) {
	for _, e := range w.unapplied {
		if _, more, _, err := decodeEntry(e, all); err == nil { // otherwise the entry changes nothing
			all = more
		}
	}
	return all
}

// finishLookaheads ends the calls of Lookahead that have their read index and still wait for the apply loop. The raft
// loop calls it at each tick.
func (r *Replica[R]) finishLookaheads(tick uint64) {
	for _, read := range r.loop.confirmedReads {
		for _, q := range read.requests {
			w, ok := q.waiter.(*lookahead[R])
			if !ok || tick <= q.startTick+1 || q.ended() {
				continue
			}
			// The log may lack committed entries, or still hold older ones in their place. An entry of the
			// current term proves that the log matches the leader's up to that index.
			entries, err := r.log.Entries(r.core.applied+1, read.index+1, math.MaxUint64)
			if err == nil && entries[len(entries)-1].GetIndex() == read.index &&
				entries[len(entries)-1].GetTerm() == r.core.term {
				w.unapplied = entries
				q.finish(nil, nil)
			}
		}
	}
}
