package tuning

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

func TestPrepareProxy_ReturnsTheMemoryOfABurst(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "off") // keeps the limit of the test process unchanged
	synctest.Test(t, func(t *testing.T) {
		PrepareProxy(t.Context())
		const size = 256 << 20
		garbage = make([]byte, size)
		runtime.GC()
		garbage = nil
		time.Sleep(20 * time.Second)
		if h := readHeap(); h.objects+h.idle > size/2 {
			t.Errorf("the process keeps %d bytes of objects and %d free bytes", h.objects, h.idle)
		}
	})
}
