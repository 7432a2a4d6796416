package tuning

import (
	"slices"
	"testing"
)

func TestQuiet_FreesMemoryAfterABurst(t *testing.T) {
	const mib = 1 << 20
	var q quiet
	h := heap{live: 20 * mib, objects: 20 * mib}
	for _, step := range []struct {
		name        string
		burst, idle uint64
		want        []int // quiet seconds after which memory is freed
	}{
		{"a light load", 0, 0, nil},
		{"a small burst", 5 * mib, 5 * mib, nil},
		{"a large burst", 100 * mib, 50 * mib, []int{quietSeconds, settledSeconds}},
		{"a burst that fills caches", 30 * mib, 0, []int{settledSeconds}},
		{"a small burst again", 5 * mib, 5 * mib, nil},
	} {
		h.allocated, h.idle = h.allocated+step.burst, step.idle
		if q.shouldFree(h) {
			t.Errorf("%s: memory is freed at once", step.name)
		}
		var freed []int
		for second := 1; second <= 100; second++ {
			h.allocated += mib
			if q.shouldFree(h) {
				freed = append(freed, second)
			}
		}
		if !slices.Equal(freed, step.want) {
			t.Errorf("%s: memory is freed after %v seconds, want %v", step.name, freed, step.want)
		}
	}
}
