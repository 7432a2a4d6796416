package replica

import (
	"slices"
	"testing"
)

// stalledCandidate returns a cluster in which member 1 has handed leadership to member 2,
// whose disk has not yet stored the new term.
func stalledCandidate(t *testing.T, witness uint64) (*cluster, *member) {
	t.Helper()
	c := lazyCluster(t, witness)
	c.members[1].step.TransferLeader(2)
	c.members[1].step.Round()
	c.deliver(0, false)
	candidate := c.members[2]
	candidate.step.Round()
	if role := candidate.r.Status().Role; role != Candidate {
		t.Fatalf("member 2 is a %v", role)
	}
	return c, candidate
}

func TestVoteRequests_WaitForTheDisk(t *testing.T) {
	for _, witness := range []uint64{0, 3} {
		c, candidate := stalledCandidate(t, witness)
		if slices.ContainsFunc(c.wire, isVoteRequest) {
			t.Fatal("votes are requested for a term that a crash would lose")
		}
		term := candidate.r.Status().Term
		if _, err := candidate.step.Append(); err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(c.wire, isVoteRequest) {
			t.Fatal("no votes are requested after the write")
		}
		candidate.crash(0)
		if err := candidate.start(); err != nil {
			t.Fatal(err)
		}
		if got := candidate.r.Status().Term; got != term {
			t.Errorf("requested votes in term %d, restarted in term %d", term, got)
		}
	}
}

func TestCandidate_WithSlowDiskDoesNotTimeOut(t *testing.T) {
	c, candidate := stalledCandidate(t, 0)
	term := candidate.r.Status().Term
	for range 50 {
		candidate.step.Tick()
	}
	settle(t, c)
	if s := candidate.r.Status(); s.Role != Leader || s.Term != term {
		t.Errorf("member 2 is a %v in term %d, want the leader of term %d", s.Role, s.Term, term)
	}
}
