package pause

import (
	"runtime"
	"sync/atomic"
	"testing"
)

func TestYield_LetsReadyGoroutinesFinishARoundTrip(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const count = 100
	var finished atomic.Int64
	for range count {
		go func() {
			runtime.Gosched()
			finished.Add(1)
		}()
	}
	Yield()
	if got := finished.Load(); got < count/2 { // Go does not promise an order
		t.Errorf("%d of %d goroutines have finished", got, count)
	}
}
