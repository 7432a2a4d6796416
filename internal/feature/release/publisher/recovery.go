package publisher

import (
	"context"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A Recovery says whether a selected target works again after its candidate was withdrawn.
type Recovery struct {
	Machine string        `json:"machine"`
	Target  string        `json:"target"`
	State   RecoveryState `json:"state"`
	Error   string        `json:"error,omitempty"`
}

// RecoveryState is the result of an undo on one target.
type RecoveryState string

// The results of an undo.
const (
	Recovered    RecoveryState = "recovered"   // it has applied the current release, and passed its health check
	NotRecovered RecoveryState = "failed"      // it reports an error for the current release
	Unconfirmed  RecoveryState = "unconfirmed" // it is silent, or has not finished in time
)

const (
	// recoveryMax limits the wait for the undo. After that time, a machine that has died is known to be silent.
	recoveryMax = services.DefaultTTL

	// recoveryMin is the wait for a target that has not reported the candidate. If it has received it, it says so after
	// TryingDelay. The rest is for that report to arrive.
	recoveryMin = 4 * release.TryingDelay
)

// awaitRecovery waits until the selected targets have left a withdrawn candidate, and returns the result of each (RO8).
//
// A report without an error does not prove a recovery: it may date from before the candidate, at a machine that now hangs in it. So a
// machine that is slow to apply a candidate first reports that it is trying, and a target that has never mentioned the candidate counts
// as recovered only after recoveryMin.
func (f Folder) awaitRecovery(ctx context.Context, rollout int64, p Progress) (all []Recovery) {
	var wg sync.WaitGroup
	defer wg.Wait()
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, recoveryMax)
	defer cancel()
	roster, err := f.roster(ctx)
	if err == nil {
		wg.Go(func() { _ = roster.Follow(ctx) }) // without it, the targets remain unconfirmed
	}
	for {
		listed := map[[2]string]machines.Machine{}
		if err == nil {
			for _, m := range roster.Machines() {
				listed[[2]string{m.Machine, m.Target}] = m
			}
		}
		all = all[:0]
		isFinal := true
		for _, before := range p.Machines {
			if before.Selected {
				r, final := before.recovery(listed[[2]string{before.Machine, before.Target}], rollout, time.Since(began))
				all, isFinal = append(all, r), isFinal && final
			}
		}
		if isFinal || !pause.For(ctx, p.judgePause()) {
			return all
		}
	}
}

// recovery judges the present report of a target, which is zero if it has none, some time after the end of a rollout.
func (before MachineState) recovery(m machines.Machine, rollout int64, after time.Duration) (r Recovery, final bool) {
	r = Recovery{Machine: before.Machine, Target: before.Target, State: Unconfirmed}
	hasTried := before.Outcome != machines.Pending
	switch {
	case m.Status == "" || m.Status == machines.Silent:
		return r, true
	case before.overdue && !hasTried: // its report is from before the candidate, and proves nothing
		return r, true
	case m.Trial.Rollout == rollout || m.Trying || m.Seen == 0 || (!hasTried && after < recoveryMin):
		return r, false
	case m.Error != "":
		r.State, r.Error = NotRecovered, m.Error
	default:
		r.State = Recovered
	}
	return r, true
}
