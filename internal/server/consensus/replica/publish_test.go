package replica

import (
	"testing"
	"testing/synctest"
)

// leaderWaiter has as its result the leader that a member reports at the moment when the call ends.
type leaderWaiter struct {
	*singleWaiter[uint64]
	member *Replica[uint64]
}

func (w leaderWaiter) Finish(_ []uint64, err error) {
	w.singleWaiter.Finish([]uint64{w.member.Status().Leader}, err)
}

func TestTransferLeader_EndsAfterTheStatusNamesTheNewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		board, _, stop := startThree(t)
		defer stop()
		if err := board.members[1].Barrier(t.Context()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		from := board.members[1].Status().Leader
		to := from%3 + 1
		w := leaderWaiter{newSingleWaiter[uint64](t.Context()), board.members[from]}
		w.member.transferLeader(w, to)
		if got, err := w.wait(); got != to || err != nil {
			t.Errorf("the transfer to %d ends with the leader %d and the error %v", to, got, err)
		}
	})
}
