package rpc

import "testing"

// A watch of large values alternates between small and large buffers.
func TestOutput_ReusesItsSmallBuffers(t *testing.T) {
	var o output
	small := map[*byte]bool{}
	for round := range 100 {
		for range 1 + round%8 {
			o.grow(3000)
			o.ready = append(o.ready, make([]byte, 3000)...)
			if cap(o.ready) < largeBytes && round >= 50 {
				small[&o.ready[0]] = true
			}
		}
		o.keep(o.takeReady())
	}
	if len(small) > 2 {
		t.Errorf("a busy connection has used %d small buffers", len(small))
	}
}
