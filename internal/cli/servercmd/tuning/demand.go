package tuning

import "time"

const (
	// collectorShare is the part of the process's CPU time that the garbage collector should take at most.
	collectorShare = 0.02

	// markSeconds is the CPU time of a collection for each byte that it scans. The runtime's own figure is not used,
	// because it includes the time for which the collector's threads have waited for a processor.
	markSeconds = 0.002 / (1 << 20)

	// busyMin is the minimum CPU usage that the estimate assumes, as a fraction of one processor. Without it, a
	// single request to an idle server would look like load, and a light load would spend much memory to save little
	// CPU time.
	busyMin = 0.25

	// The demand can rise after riseInterval, and falls by a quarter after each fallInterval.
	riseInterval = 100 * time.Millisecond
	fallInterval = time.Second / 2
)

// demand estimates how much garbage must pile up between collections to keep the collector within collectorShare.
// Its result changes rarely under a steady load, because applying a change stops the program for a moment.
type demand struct {
	bytes   uint64
	scanned uint64 // bytes that the last collection scanned

	last    usage
	changed time.Time // when bytes was last found to be needed, or lowered
}

// newDemand returns the demand of a process that has just started. It will load its keys before observe can notice:
// with no demand, a member with 100,000 keys collects nine times, and takes a quarter longer to start.
func newDemand(now time.Time) demand { return demand{bytes: 32 << 20, changed: now} }

// usage is the cumulative CPU time and allocation of the process at one time.
type usage struct {
	at        time.Time
	cpu       time.Duration
	allocated uint64
}

// observe updates the estimate, up to a limit, from the usage since the last call.
func (d *demand) observe(now usage, limit uint64) {
	last := d.last
	elapsed := now.at.Sub(last.at)
	if elapsed < riseInterval {
		return
	}
	d.last = now
	busy := max((now.cpu - last.cpu).Seconds(), busyMin*elapsed.Seconds())
	between := float64(d.scanned) * markSeconds / collectorShare // CPU time from one collection to the next
	needed := uint64(min(float64(now.allocated-last.allocated)/busy*between, float64(limit)))
	switch {
	case needed > d.bytes/2:
		d.bytes, d.changed = max(d.bytes, needed), now.at
	case now.at.Sub(d.changed) >= fallInterval:
		d.bytes, d.changed = d.bytes/4*3, now.at
	}
}
