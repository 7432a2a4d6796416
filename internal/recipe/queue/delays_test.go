package queue

import (
	"testing"
	"time"
)

func TestEndDelays_EndsADelayAsSoonAsItIsOverdue(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		const delay = 5 * time.Second
		due := time.Now().Add(delay)
		c.put(Put{Delay: delay})
		time.Sleep(delay - 50*time.Millisecond)
		soon, _, err := (&delayScan{store: c.store.Store}).read(t.Context(), due.Add(time.Hour))
		c.check(err)

		c.check(endDelays(t.Context(), c.store.Store, soon))
		if late := time.Since(due); late < clockMargin || late > clockMargin+delayInterval {
			t.Errorf("the delay has ended %v after it was due", late)
		}
	})
}
