package member

import "testing"

// Rejected entries are never applied, so counting them would keep a member suspended for good.
func TestBacklog_IgnoresEntriesAfterAGap(t *testing.T) {
	var b backlog
	logEnd := func() uint64 { return 10 }
	b.add(12, 12, 1, logEnd)
	b.add(11, 12, 10, logEnd)
	b.add(13, 14, 100, logEnd)
	b.add(16, 17, 1000, logEnd)
	if got := b.after(10); got != 110 {
		t.Errorf("the backlog has %d bytes, want 110", got)
	}
	if got := b.after(14); got != 0 {
		t.Errorf("%d bytes remain after all accepted entries were applied", got)
	}
}
