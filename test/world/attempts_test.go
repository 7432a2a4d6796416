//go:build process

package world

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// The jobs of programs have many attempts, so that none dies in a long series of faults. But a user's job has five. So each
// delivery checks that the earlier attempts have a cause.
//
// An attempt is spent if its handler has failed or abandoned it on purpose, and lost otherwise. Only a hazard can lose one: a fault,
// the end of a worker's process, or a take whose script has given up. A hazard concerns the jobs that exist during it, or within
// recoveryTime after it.
const (
	// lossesPerFault is what a fault may cost a job, however long it lasts: the running attempt, the next one if that goes to a take
	// that was waiting when the fault began, and one that goes to a request that the fault has held back until its end. A take waits
	// no longer than ttl, so there is no time for another in between.
	lossesPerFault = 3

	// lossInterval is the least time for each further loss while a fault, such as a slow network, lets a worker take jobs that it cannot
	// renew. A handler starts with at least three quarters of its TTL, and is canceled before the last 31 %. A job that has not started
	// is returned without a loss, or its claim expires.
	lossInterval = ttl / 3
)

// A hazard is a time in which jobs may lose attempts.
type hazard struct {
	losses int
	recurs bool // there may be another in each lossInterval

	began, ended time.Time // ended is zero while it lasts
}

type hazards struct {
	mu  sync.Mutex
	all []*hazard
}

// begin records a hazard, which lasts until end is called.
func (hs *hazards) begin(h hazard) (end func()) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	h.began, hs.all = time.Now(), append(hs.all, &h)
	return func() {
		hs.mu.Lock()
		defer hs.mu.Unlock()
		h.ended = time.Now()
	}
}

// abandonClaim records that a worker may have left a claim behind.
func (hs *hazards) abandonClaim() { hs.begin(hazard{losses: 1})() }

// allowance returns how many attempts a job may have lost since its creation.
func (hs *hazards) allowance(created time.Time) (losses int) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	for _, h := range hs.all {
		ended := h.ended
		if ended.IsZero() {
			ended = time.Now()
		}
		if created.Sub(ended) > recoveryTime {
			continue
		}
		losses += h.losses
		if overlap := min(ended.Sub(h.began), ended.Sub(created)); h.recurs && overlap > 0 {
			losses += int(overlap / lossInterval)
		}
	}
	return losses
}

// attempted records that a handler has received a job, and whether it is going to spend that attempt. It returns an error if the job has
// lost too many.
func (js *jobs) attempted(body string, attempt int, spends bool) error {
	js.mu.Lock()
	defer js.mu.Unlock()
	j := js.note(body, 0)
	lost := attempt - 1 - j.spent
	j.attempts, j.lost = max(j.attempts, attempt), max(j.lost, lost)
	if spends {
		j.spent++
	}
	if allowed := js.hazards.allowance(j.created); lost > allowed {
		return fmt.Errorf("%s has lost %d attempts before attempt %d, but the faults explain only %d", body, lost, attempt, allowed)
	}
	return nil
}

// tallyJobs reports how many jobs have needed each number of attempts.
func (w *world) tallyJobs() {
	w.jobs.mu.Lock()
	defer w.jobs.mu.Unlock()
	for _, j := range w.jobs.all {
		w.exempts("a job that a restore may have removed", !j.kept) // see jobs.where
		if j.attempts > 0 {
			w.tally.add(fmt.Sprintf("jobs whose highest attempt was %2d", j.attempts), 1)
		}
		if j.lost > 0 {
			w.tally.add(fmt.Sprintf("jobs whose lost attempts were %2d", j.lost), 1)
		}
	}
}

func TestJobs_CheckerFindsAttemptsThatNoFaultExplains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var js jobs
		expect := func(body string, highest int) {
			t.Helper()
			if err := js.attempted(body, highest, false); err != nil || js.attempted(body, highest+1, false) == nil {
				t.Errorf("attempt %d is not the highest that passes for %s: %v", highest, body, err)
			}
		}
		js.create("a")
		expect("a", 1)
		must(js.attempted("a", 1, true))
		expect("a", 2)

		end := js.hazards.begin(hazard{losses: lossesPerFault})
		time.Sleep(time.Hour)
		expect("a", 2+lossesPerFault)
		end()
		time.Sleep(recoveryTime + time.Second)
		js.create("b")
		expect("b", 1)

		js.hazards.begin(hazard{recurs: true})
		time.Sleep(2 * lossInterval)
		expect("b", 3)
	})
}
