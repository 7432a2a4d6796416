package tenure

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TE1: the store's clock may run 5 % faster than the holder's.
func TestDeadline_AllowsForAFasterClockAtTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		held := Keep(time.Hour, began, func(context.Context) error { return nil }, nil)
		defer held.Close()
		if atStore := held.Deadline().Sub(began) * 105 / 100; atStore >= time.Hour {
			t.Errorf("at the deadline, the store has counted %v", atStore)
		}
	})
}

func TestDeadline_IgnoresARenewalThatOthersHaveOvertaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		held := Keep(10*time.Second, time.Now(), func(context.Context) error {
			if calls.Add(1) == 1 {
				time.Sleep(8500 * time.Millisecond)
			}
			return nil
		}, nil)
		defer held.Close()
		time.Sleep(9750 * time.Millisecond) // between the late response and the next renewal
		if err := held.Err(); err != nil {
			t.Error(err)
		}
	})
}
