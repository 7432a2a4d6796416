package tuning

import (
	"runtime/debug"
	"testing"
)

func TestPacer_FollowsAChangedMemoryLimit(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	const mib = 1 << 20
	p := &pacer{burst: burstBytes}
	for _, tt := range []struct{ memory, garbage uint64 }{
		{100 * mib, 20 * mib}, {4096 * mib, burstBytes}, {150 * mib, 30 * mib},
	} {
		limit := int64(tt.memory / 2)
		p.setMemory(int64(tt.memory), limit)
		if got := p.garbageMax(0); got != tt.garbage || debug.SetMemoryLimit(-1) > limit {
			t.Errorf("with %d MiB: %d MiB of garbage, limit %d", tt.memory/mib, got/mib, debug.SetMemoryLimit(-1))
		}
	}
}
