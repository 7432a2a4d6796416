package listen

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

func TestRun_WaitsOnlyWhileBusy(t *testing.T) {
	const timeout = 7 * time.Second
	for name, tt := range map[string]struct{ busy, connected, want time.Duration }{
		"idle":                     {0, 0, 0},
		"a frozen client":          {0, time.Hour, DrainGrace},
		"a list":                   {3 * time.Second, 3 * time.Second, 3 * time.Second},
		"a list and a frozen one":  {3 * time.Second, time.Hour, 3*time.Second + DrainGrace},
		"a list that nobody reads": {time.Hour, time.Hour, timeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			busy := func() bool { return time.Since(began) <= tt.busy }
			inTime := Drain(timeout, busy, func(ctx context.Context) { pause.For(ctx, tt.connected) })
			if took := time.Since(began); took != tt.want || inTime != (tt.want == tt.connected) {
				t.Errorf("%s: took %v, want %v; in time: %v", name, took, tt.want, inTime)
			}
		})
	}
}
