package upstream

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// delayed is a connection whose calls succeed after a time.
type delayed struct {
	grpc.ClientConnInterface
	by time.Duration
}

func (d delayed) Invoke(ctx context.Context, _ string, _, _ any, _ ...grpc.CallOption) error {
	pause.For(ctx, d.by)
	return ctx.Err()
}

func TestCheckReads_GetMoreTimeOnlyWhileAllMembersAreSlow(t *testing.T) {
	const fast, slow, hung = time.Millisecond, 4 * time.Second, time.Hour
	synctest.Test(t, func(t *testing.T) {
		var reads checkReads
		for i, round := range []struct {
			delays []time.Duration
			want   []bool
		}{
			{[]time.Duration{fast, slow}, []bool{true, false}},
			{[]time.Duration{slow, slow}, []bool{false, false}},
			{[]time.Duration{slow, hung}, []bool{true, false}},
			{[]time.Duration{hung, hung}, []bool{false, false}},
			{[]time.Duration{fast, slow}, []bool{true, false}},
		} {
			timeout := reads.nextTimeout()
			var passed []bool
			for _, delay := range round.delays {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				_, err := reads.send(ctx, delayed{by: delay}, nil)
				cancel()
				passed = append(passed, err == nil)
			}
			ended := time.Now()
			reads.endRound()
			reads.running.Wait()
			if passed[0] && time.Since(ended) > 0 {
				t.Errorf("round %d: a read has continued although a member has passed", i)
			}
			if !slices.Equal(passed, round.want) {
				t.Errorf("round %d, with a timeout of %v: %v, want %v", i, timeout, passed, round.want)
			}
		}
	})
}
