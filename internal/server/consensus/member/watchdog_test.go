package member

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestWatchdog_DetectsMissingTicks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w watchdog
		var ticks atomic.Uint64
		go w.run(t.Context(), time.Second, ticks.Load)
		for _, silence := range []time.Duration{10 * time.Second, 10 * time.Second, time.Minute, 2 * time.Second} {
			ticks.Add(1)
			time.Sleep(silence)
			if stuck := w.stuck.Load(); stuck != (silence == time.Minute) {
				t.Errorf("%v after a tick: stuck is %v", silence, stuck)
			}
		}
	})
}
