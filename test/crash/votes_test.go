//go:build process

package crash

import (
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

// TestCandidate_RequestsNoVotesBeforeItsTermIsDurable hands leadership to a member whose file system is frozen.
// If the others elected it, a crash would let it win the same term again.
func TestCandidate_RequestsNoVotesBeforeItsTermIsDurable(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	disk := newDisk(t)
	c := &cluster{t: t, flags: steadyFlags}
	for range 3 {
		c.newMember()
	}
	candidate, leader, voter := c.members[0], c.members[1], c.members[2]
	candidate.dir = filepath.Join(disk, "data")
	for _, m := range c.members {
		c.start(m, "new")
	}
	c.ready()
	if _, err := c.leader().client.MoveLeader(t.Context(), leader.id); err != nil {
		t.Fatal(err)
	}
	term := c.status(leader).RaftTerm

	// The voter falls behind, so that the leader chooses the candidate when it stops. That needs the
	// whole log, so it must not be frozen during a write.
	resume := paused(voter)
	stamped := c.status(leader).RaftIndex + 2 // the put, and its timestamp, which a paused member delays
	if _, err := leader.client.Put(t.Context(), "key", "value"); err != nil {
		t.Fatal(err)
	}
	c.await("the timestamp", func() bool { return c.status(leader).RaftIndex >= stamped })
	c.await("the log to be idle", func() bool {
		before := c.status(leader).RaftIndex
		time.Sleep(1500 * time.Millisecond)
		return c.status(leader).RaftIndex == before && c.status(candidate).RaftAppliedIndex == before
	})
	thaw := func() { _ = exec.Command("fsfreeze", "--unfreeze", disk).Run() } // or it is not frozen
	t.Cleanup(thaw)
	run(t, "fsfreeze", "--freeze", disk)
	c.stop(leader)
	resume()
	c.await("the candidate to campaign", func() bool { return c.status(candidate).RaftTerm > term })
	for began := time.Now(); time.Since(began) < time.Second; time.Sleep(50 * time.Millisecond) {
		if now := c.status(voter).RaftTerm; now != term {
			t.Fatalf("the voter has gone from term %d to %d", term, now)
		}
	}
	thaw()
	if _, err := voter.client.Put(t.Context(), "key", "value"); err != nil {
		t.Error(err)
	}
}
