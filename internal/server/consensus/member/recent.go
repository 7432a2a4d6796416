package member

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Recent writes are cached in several places, each with a size limit that suits the highest load: the log, the value
// cache, the roots of older revisions, the events for watchers, and the table's memtable. Writes older than recentAge
// are evicted too, so memory use follows the write rate and shrinks after a burst.
const (
	// recentAge exceeds the ten seconds between Kubernetes's updates of a node lease, so that the previous value, which
	// its watchers request, is still in memory.
	recentAge = 12 * time.Second

	// recentSteps is how often dropRecent runs within recentAge.
	recentSteps = 12

	// The table is flushed after recentAge if at least recentFlushBytes are unflushed, and otherwise after
	// flushInterval.
	recentFlushBytes = 1 << 20

	// Under load, log entries are also dropped after each logDropBytes. Those of a whole step would be a quarter of the
	// live heap of a small store.
	logDropBytes = 1 << 20
)

// dropRecent frees the memory of writes that are older than age, until ctx ends. For the memtable, see storage.Run.
func (t *maintenance) dropRecent(ctx context.Context, age time.Duration) {
	var past [recentSteps]state.Revision // a ring buffer
	tick := time.NewTicker(age / recentSteps)
	defer tick.Stop()
	for i := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-t.applied.logGrew:
		case <-tick.C:
			t.machine.DropRecent(past[i])
			t.applied.hub.DropRecent(past[i])
			t.replica.KeepForAbsent(absentBytes(t.machine))
			past[i], i = t.view().Revision, (i+1)%recentSteps
		}
		t.replica.DropRecent(uint64(t.view().Index)) // nothing reads an applied entry that every member has
	}
}

// absentBytes returns how much of the log is worth keeping for a member that is down, because it is much cheaper to send
// than a snapshot. The snapshot of a small store takes only seconds, so there the log's options alone apply.
func absentBytes(machine *state.Machine) int64 {
	const part, smallBytes = 16, 256 << 20
	if size, _ := machine.Size(); size > smallBytes {
		return size / part
	}
	return 0
}
