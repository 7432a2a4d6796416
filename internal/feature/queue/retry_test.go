package queue

import (
	"testing"
	"time"
)

// A new leader reads the delays once, and ends each of them later. By then, the job may have run, failed, and received another delay.
func TestEndDelays_KeepsTheDelayOfARetry(t *testing.T) {
	withMember(t, func(t *testing.T, c client) {
		const firstDelay, retryDelay = 5 * time.Second, time.Minute
		id := c.put(Put{Delay: firstDelay}).ID
		scanned, _, err := (&delayScan{store: c.store.Store}).read(t.Context(), time.Now().Add(time.Hour))
		if err != nil || len(scanned) != 1 {
			t.Fatalf("the scan has found %v: %v", scanned, err)
		}
		c.release(c.takeAfter(firstDelay, id), Release{Delay: retryDelay})

		c.check(endDelays(t.Context(), c.store.Store, scanned))
		c.take(Take{}, 0)
		c.take(Take{Wait: retryDelay + time.Second}, id)
	})
}
