package wake

import (
	"testing"
	"testing/synctest"
	"time"
)

func newBell(t *testing.T) *Bell {
	b := NewBell()
	if b == nil {
		t.Skip("this system has no bells")
	}
	t.Cleanup(b.Close)
	return b
}

// A lost ring hangs this test, and a spurious one lets a side run ahead.
func TestBell_EndsOneWaitForEachRing(t *testing.T) {
	ping, pong := newBell(t), newBell(t)
	const rounds = 2000
	sent := make(chan int, rounds)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i := range rounds {
			ping.Wait()
			sent <- i
			pong.Ring()
		}
	}()
	for i := range rounds {
		ping.Ring()
		pong.Wait()
		if len(sent) != i+1 {
			t.Errorf("%d responses after %d rings", len(sent), i+1)
		}
	}
	<-done
}

func TestBell_IsNotPromptAfterLongDelays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if (*Bell)(nil).Prompt() {
			t.Error("a nil bell is prompt")
		}
		var b Bell
		b.Woken(2 * delayMax)
		if !b.Prompt() {
			t.Error("not prompt after a single delay")
		}
		wantPause := func(want time.Duration) {
			t.Helper()
			for b.Prompt() {
				b.Woken(2 * delayMax)
			}
			began := time.Now()
			for !b.Prompt() {
				time.Sleep(time.Millisecond)
			}
			if got := time.Since(began); got != want {
				t.Errorf("not prompt for %v, want %v", got, want)
			}
		}
		for pause := pauseMin; pause <= 4*pauseMax; pause *= 2 {
			wantPause(min(pause, pauseMax))
		}
		time.Sleep(pauseMin)
		wantPause(pauseMin)
	})
}
