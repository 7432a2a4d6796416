package longpoll

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestResults_LimitBuildsAndMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = resultBytesMax / 10
		results := NewResults[int]()
		var building atomic.Int64
		var requests sync.WaitGroup
		for i := range 100 {
			requests.Go(func() {
				value, _, err := results.Get(t.Context(), fmt.Sprint(i), nil, func() (int, int, error) {
					defer building.Add(-1)
					if n := building.Add(1); n > buildsMax {
						t.Errorf("%d builds at a time", n)
					}
					time.Sleep(time.Millisecond)
					return i, size, nil
				})
				if value != i || err != nil {
					t.Errorf("request %d: %d, %v", i, value, err)
				}
			})
		}
		requests.Wait()
		if results.bytes > resultBytesMax || results.bytes == 0 {
			t.Errorf("%d bytes are kept", results.bytes)
		}
	})
}
