package health

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestAsker_KeepsBriefFactsWhileLargePacketsAreLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var blockedUntil time.Time
		repaired := time.Now().Add(time.Minute)
		call := func(ctx context.Context, _ string, request []byte) ([]byte, error) {
			switch now := time.Now(); {
			case now.Before(blockedUntil):
			case string(request) == Brief:
				return []byte(`{"syncs":{},"progress":{"failed_terms":1}}`), nil
			case now.After(repaired):
				return []byte(`{"version":"v1"}`), nil
			default:
				blockedUntil = now.Add(5 * time.Second)
			}
			<-ctx.Done()
			return nil, ctx.Err()
		}
		var a Asker
		ask := func() (Facts, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return a.Ask(ctx, 1, call)
		}
		for ; time.Now().Before(repaired); time.Sleep(time.Second) {
			if f, err := ask(); err != nil || f.Progress == nil || f.Progress.FailedTerms != 1 {
				t.Fatalf("%+v, %v", f, err)
			}
		}
		time.Sleep(briefOnlyTime)
		if f, err := ask(); err != nil || f.Version != "v1" {
			t.Errorf("after the repair: %+v, %v", f, err)
		}
	})
}
