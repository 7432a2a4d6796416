package failover

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

func TestOutlastCutover_WaitsOnlyWhileACutoverIsLikely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Options{Command: true}, "source")
		defer p.Close()
		// expect makes a call that is rejected for a time.
		expect := func(ctx context.Context, what string, rejected, want time.Duration) {
			t.Helper()
			began := time.Now()
			err := p.OutlastCutover(ctx, func() error {
				if time.Since(began) < rejected {
					return statusOf(fault.Corrupt)
				}
				return nil
			})
			if took := time.Since(began); took < want || took > want+probeInterval || isSuperseded(err) != (want < rejected) {
				t.Errorf("%s: %v after %v", what, err, took)
			}
		}
		expect(t.Context(), "a command", time.Hour, 0)
		time.Sleep(time.Minute)
		expect(Background(t.Context()), "a background call", time.Hour, 0)
		expect(t.Context(), "a cutover", 3*time.Second, 3*time.Second)
		limited, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
		expect(limited, "a call with a deadline", time.Hour, 3*time.Second)
		expect(t.Context(), "a lasting rejection", time.Hour, cutoverWait-3*time.Second)
		expect(t.Context(), "a later call", time.Hour, 0)
	})
}

func TestCompaction_OutlastsACutover(t *testing.T) {
	simulate(t, 1, func(t *testing.T, c *cluster) {
		time.Sleep(time.Minute)
		c.members[0].refusal.Store(fault.Corrupt)
		time.AfterFunc(3*time.Second, func() { c.members[0].refusal.Store(nil) })
		if _, err := c.Compact(t.Context(), 1); err != nil {
			t.Error(err)
		}
	})
}
