package replica

import (
	"context"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Stepper runs a member without goroutines, in place of Run: each call does what
// one of the three loops would do next, and nothing happens between calls. A test
// can run a whole cluster in one goroutine, in an order that it chooses. After an
// error the member must be dropped; Open can start it again from its disk.
type Stepper[R any] struct {
	r       *Replica[R]
	appends []*pb.Message
	begun   bool // BeginAppend has taken appends
	applies []applyJob
}

// Stepper returns a Stepper for a replica that does not Run.
func (r *Replica[R]) Stepper() *Stepper[R] {
	if r.core.isOnlyVoter() {
		r.core.Campaign()
	}
	return &Stepper[R]{r: r}
}

// Tick advances the time by one tick.
func (s *Stepper[R]) Tick() {
	s.r.tick(time.Time{})
	s.r.round(true)
}

// Round runs one round of the raft loop.
func (s *Stepper[R]) Round() {
	select {
	case <-s.r.wake:
	default:
	}
	s.r.round(false)
}

// Queued reports whether Append and Apply have anything to do.
func (s *Stepper[R]) Queued() (appends, applies bool) {
	return len(s.r.appends.items) > 0, len(s.r.applies.items) > 0
}

// BeginAppend takes the work for the next call of Append, as the append loop does before it waits for
// the disk. What is queued later waits for another round.
func (s *Stepper[R]) BeginAppend() {
	if q := s.r.appends; !s.begun && len(q.items) > 0 {
		s.appends, _ = q.take(s.appends, nil)
		s.begun = true
	}
}

// Append runs one round of the append loop, and reports whether it had work.
func (s *Stepper[R]) Append() (bool, error) {
	if s.BeginAppend(); !s.begun {
		return false, nil
	}
	s.begun = false
	var err error
	if s.appends, err = s.r.recordSynced(s.appends); err != nil {
		return true, err
	}
	restores, err := s.r.appendToLog(s.appends)
	if err != nil {
		return true, err
	}
	if restores {
		if _, err := s.Apply(); err != nil {
			return true, err
		}
		<-s.r.restored
	}
	return true, s.r.finishAppends(s.appends)
}

// Apply runs one round of the apply loop, and reports whether it had work.
func (s *Stepper[R]) Apply() (bool, error) {
	q := s.r.applies
	if len(q.items) == 0 {
		return false, nil
	}
	s.applies, _ = q.take(s.applies, nil)
	return true, s.r.apply(s.applies)
}

// Stop fails all pending calls and closes the log.
func (s *Stepper[R]) Stop() error {
	s.r.appends.close()
	s.r.applies.close()
	s.r.stop()
	return s.r.log.Close()
}

// Call is a call that may not have ended.
type Call[R any] struct {
	waiter   *singleWaiter[R]
	cancel   context.CancelFunc
	canceled bool
}

// Outcome returns the result or the error of a call. done is false if the call has
// not ended, or was canceled.
func (c *Call[R]) Outcome() (result R, err error, done bool) {
	select {
	case <-c.waiter.done:
		return c.waiter.result, c.waiter.err, !c.canceled
	default:
		return result, nil, false
	}
}

// Cancel cancels the context of the call.
func (c *Call[R]) Cancel() {
	c.canceled = true
	c.cancel()
}

// Propose starts a call of Replica.Propose.
func (s *Stepper[R]) Propose(command []byte) *Call[R] {
	return startCall(func(w *singleWaiter[R]) { s.r.ProposeAll(w, [][]byte{command}) })
}

// Configure starts a call of Replica.Configure.
func (s *Stepper[R]) Configure(change *pb.ConfChangeV2) *Call[R] {
	return startCall(func(w *singleWaiter[R]) { s.r.configure(w, change) })
}

// Barrier starts a call of Replica.Barrier.
func (s *Stepper[R]) Barrier() *Call[R] {
	return startCall(func(w *singleWaiter[R]) { s.r.BarrierAll(w, 1) })
}

// TransferLeader starts a call of Replica.TransferLeader.
func (s *Stepper[R]) TransferLeader(to uint64) *Call[R] {
	return startCall(func(w *singleWaiter[R]) { s.r.transferLeader(w, to) })
}

func startCall[R any](start func(*singleWaiter[R])) *Call[R] {
	ctx, cancel := context.WithCancel(context.Background())
	c := &Call[R]{waiter: newSingleWaiter[R](ctx), cancel: cancel}
	start(c.waiter)
	return c
}
