package wake

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestMutex_ExcludesOthersWhileVirtualTimePasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m LongMutex
		var holders sync.WaitGroup
		began := time.Now()
		for range 3 {
			holders.Go(func() {
				m.Lock()
				defer m.Unlock()
				time.Sleep(time.Second)
			})
		}
		holders.Wait()
		if took := time.Since(began); took != 3*time.Second {
			t.Errorf("three holders of one second took %v", took)
		}
	})
}
