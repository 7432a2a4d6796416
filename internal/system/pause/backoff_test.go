package pause

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoff_DoublesAndStartsOverAfterALongAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := Backoff{Min: time.Second, Max: 5 * time.Second}
		for i, seconds := range []time.Duration{1, 2, 4, 5, 5, 1, 2} {
			if i == 5 {
				time.Sleep(time.Minute)
			}
			began, want := time.Now(), seconds*time.Second
			if !b.Wait(t.Context()) || time.Since(began) > want || time.Since(began) < want*3/4 {
				t.Fatalf("pause %d has lasted %v, want about %v", i, time.Since(began), want)
			}
		}
	})
}
