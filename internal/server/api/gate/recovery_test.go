package gate

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
)

// startingMember finds a leader and recovers when its channel is closed.
type startingMember struct {
	Backend
	recovered chan struct{}
}

func (m startingMember) Status() memberinfo.Status {
	select {
	case <-m.recovered:
		return memberinfo.Status{Leader: 1}
	default:
		return memberinfo.Status{Recovery: m.recovered}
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

// leaderlessMember has lost its leader, and never finds one.
type leaderlessMember struct {
	Backend
	lost time.Time
}

func (m leaderlessMember) Status() memberinfo.Status { return memberinfo.Status{LeaderLost: m.lost} }

func TestAwaitElection_CountsFromTheLossOfTheLeader(t *testing.T) {
	for ago, want := range map[time.Duration]time.Duration{0: 2 * time.Second, time.Second: time.Second, time.Minute: 0} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			a := Admission{backend: leaderlessMember{lost: began.Add(-ago)}, limiter: &Limiter{timeout: 8 * time.Second}}
			a.awaitElection(t.Context())
			a.awaitElection(metadata.NewIncomingContext(t.Context(), metadata.Pairs("hasleader", "true")))
			if took := time.Since(began); took != want {
				t.Errorf("%v after the loss, a call waits for %v, want %v", ago, took, want)
			}
		})
	}
}
