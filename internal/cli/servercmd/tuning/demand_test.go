package tuning

import (
	"testing"
	"time"
)

func TestDemand_FollowsTheLoad(t *testing.T) {
	const mib = 1 << 20
	d := demand{scanned: 10 * mib} // one collection for each second of CPU time
	now := usage{at: time.Now()}
	d.observe(now, burstBytes)
	for _, step := range []struct {
		name         string
		times        int
		elapsed, cpu time.Duration
		allocated    uint64
		from, to     uint64
	}{
		{"one request to an idle server", 1, time.Second, time.Millisecond, mib, 3 * mib, 5 * mib},
		{"a light load", 10, time.Second, 200 * time.Millisecond, 2 * mib, 7 * mib, 9 * mib},
		{"a burst", 1, riseInterval, riseInterval, 100 * mib, burstBytes, burstBytes},
		{"a pause within it", 1, riseInterval, 0, 0, burstBytes, burstBytes},
		{"saturation of a fifth of a processor", 10, time.Second, 200 * time.Millisecond, 40 * mib, burstBytes, burstBytes},
		{"a light load again", 10, time.Second, 200 * time.Millisecond, 2 * mib, 7 * mib, 16 * mib},
		{"no load", 10, time.Second, 0, 0, 0, 2 * mib},
	} {
		for range step.times {
			now = usage{now.at.Add(step.elapsed), now.cpu + step.cpu, now.allocated + step.allocated}
			d.observe(now, burstBytes)
		}
		if d.bytes < step.from || d.bytes > step.to {
			t.Errorf("%s: %d MiB, want %d to %d", step.name, d.bytes/mib, step.from/mib, step.to/mib)
		}
	}
}
