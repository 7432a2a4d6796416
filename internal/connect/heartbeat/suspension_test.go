package heartbeat

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSuspension_EndsLaterAfterALongOutage(t *testing.T) {
	const limit = 4 * time.Second
	for _, test := range []struct{ outage, atLeast, atMost time.Duration }{
		{briefOutage, 0, 0},
		{briefOutage + time.Second, time.Second / 4, time.Second},
		{time.Hour, limit / 4, limit},
	} {
		synctest.Test(t, func(t *testing.T) {
			var b Budget
			b.Observe(5000)
			b.Suspend()
			resumed := b.Suspension()
			time.Sleep(test.outage)
			ended := time.Now()
			b.Resume(limit)
			b.Suspend() // another member still fails
			<-resumed
			if took := time.Since(ended); took < test.atLeast || took > test.atMost {
				t.Errorf("after an outage of %v, calls have resumed in %v", test.outage, took)
			}
		})
	}
}

func TestSuspension_DoesNotApplyToASmallFleet(t *testing.T) {
	var b Budget
	b.Observe(200)
	b.Suspend()
	if b.Suspension() != nil {
		t.Error("the calls are suspended")
	}
}
