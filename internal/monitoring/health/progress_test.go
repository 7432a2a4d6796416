package health

import "testing"

// The only member of a cluster has a frozen disk, and its clients have given up.
func TestTracker_ReportsAnAppendThatNeverEnds(t *testing.T) {
	var tracker Tracker
	s := Sample{Leader: 1, Leads: true, Last: 9, Committed: 9, Applied: 9, Appending: true}
	for range stallTime/SampleInterval + 1 {
		tracker.Observe(s)
	}
	if got := tracker.Progress(s).Stall; got != StallCommit {
		t.Errorf("while frozen: stall %q", got)
	}
	s.Last, s.Committed, s.Applied = 10, 10, 10
	if got := tracker.Progress(s).Stall; got != "" {
		t.Errorf("during the next append: stall %q", got)
	}
}
