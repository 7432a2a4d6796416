package yield

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSteps_PauseAsLongAsWritesWait(t *testing.T) {
	const steps = 10
	for _, c := range []struct{ wait, quiet, least, most time.Duration }{
		{wait: 50 * time.Microsecond},
		{wait: waitAllowed},
		{wait: 1500 * time.Microsecond, least: 19 * time.Millisecond, most: 20 * time.Millisecond},
		{wait: time.Hour, least: steps * pauseMax, most: steps * pauseMax},
		{wait: time.Hour, quiet: time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			var p Pacer
			for range 200 {
				p.Observe(c.wait, time.Now())
			}
			time.Sleep(c.quiet)
			step, began := p.Steps(), time.Now()
			for range steps * StepBytes / 512 {
				step(512)
			}
			if paused := time.Since(began); paused < c.least || paused > c.most {
				t.Errorf("%+v: paused for %v", c, paused)
			}
		})
	}
}

func TestPacer_IgnoresASingleStall(t *testing.T) {
	var p Pacer
	p.Observe(time.Minute, time.Now())
	if pause := p.Pauses()(StepBytes); pause != 0 {
		t.Errorf("a pause of %v", pause)
	}
}
