package tuning

const (
	// A process is quiet while it allocates at most quietBytes per second.
	quietBytes = 4 << 20

	// After quietSeconds, the garbage of a burst is returned to the operating system.
	quietSeconds = 3

	// After settledSeconds, members have also dropped the writes of the burst from their caches (internal/server/consensus/member/recent.go).
	// Only a collection finds those, and a quiet process may not need one for minutes.
	settledSeconds = 16

	// idleBytes is the least reclaimable memory that is worth a collection.
	idleBytes = 16 << 20
)

// quiet decides when memory is returned to the operating system after a burst.
type quiet struct {
	seconds   int    // how long the process has been quiet
	allocated uint64 // total bytes allocated at the last call
	burst     uint64 // bytes that bursts have allocated since the process last settled
}

// shouldFree reports whether to collect garbage and return all free memory now. It must be called once a second.
func (q *quiet) shouldFree(h heap) bool {
	allocated := h.allocated - q.allocated
	q.allocated = h.allocated
	if allocated > quietBytes {
		q.seconds = 0
		q.burst += allocated
		return false
	}
	q.seconds++
	switch {
	case q.seconds == quietSeconds:
		return h.idle+h.objects-min(h.live, h.objects) > idleBytes
	case q.seconds == settledSeconds && q.burst > max(idleBytes, h.live*quietPercent/100):
		q.burst = 0
		return true
	}
	return false
}
