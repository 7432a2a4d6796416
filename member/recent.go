package member

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/state"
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
)

// dropRecent frees the memory of writes that are older than age, until ctx ends. For the memtable, see storage.Run.
func (t *maintenance) dropRecent(ctx context.Context, age time.Duration) {
	var past [recentSteps]state.Revision // a ring buffer
	tick := time.NewTicker(age / recentSteps)
	defer tick.Stop()
	for i := 0; ; i = (i + 1) % recentSteps {
		old, now := past[i], t.view()
		past[i] = now.Revision
		t.replica.DropRecent(uint64(now.Index)) // nothing reads an applied entry that every member has
		t.machine.DropRecent(old)
		t.applied.hub.DropRecent(old)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
