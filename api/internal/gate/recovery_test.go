package gate

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/backend"
)

// startingMember finds a leader and recovers when its channel is closed.
type startingMember struct {
	Backend
	recovered chan struct{}
}

func (m startingMember) Status() backend.Status {
	select {
	case <-m.recovered:
		return backend.Status{Leader: 1}
	default:
		return backend.Status{Recovery: m.recovered}
	}
}

func TestAwaitRecovery_WaitsBrieflyForARequiredLeader(t *testing.T) {
	for election, want := range map[time.Duration]error{time.Second: nil, 2 * time.Second: fault.NoLeader} {
		synctest.Test(t, func(t *testing.T) {
			m := startingMember{recovered: make(chan struct{})}
			time.AfterFunc(election, func() { close(m.recovered) })
			a := Admission{backend: m, limiter: &Limiter{timeout: 7 * time.Second}}
			ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("hasleader", "true"))
			if err := a.AwaitRecovery(ctx, false); err != want {
				t.Errorf("with a leader after %v: got %v, want %v", election, err, want)
			}
		})
	}
}
