package restore

import (
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A constant bump protects only against the revisions of the lost cluster. If the same data is restored twice, the second cluster
// repeats the revisions and fencing tokens of the first, and nothing that survives need record how far that one came. The clock is
// the only thing that both restores share. So a restore continues at the number of microseconds since clockEpoch, which grows faster
// than the revision of any cluster.
//
// That number does not accumulate over restores, and stays below 2^53, the limit of exact integers in JavaScript, for 285 years.

var clockEpoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// continueAfterLoss is state.ContinueAfterLoss, but continues at the revision of the time now if that is higher than all known
// revisions. It applies bump if now is zero, or if the clock is behind.
func continueAfterLoss(l *state.Loader, highest state.Revision, bump uint64, now time.Time) error {
	ahead := state.Revision(now.Sub(clockEpoch).Microseconds()) - max(highest, l.Revision())
	if ahead > 0 && bump > 0 {
		bump = uint64(ahead)
	}
	return state.ContinueAfterLoss(l, highest, bump)
}
