package publisher

import (
	"slices"
	"strconv"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release"
)

// A Tolerance is how many of the selected machines may be absent after the first stage. The zero value allows none.
type Tolerance struct{ count, percent int }

// ParseTolerance parses a number of machines, or a percentage of the selected ones.
func ParseTolerance(text string) (Tolerance, error) {
	count, percent, ok := parseShare(text)
	if !ok {
		return Tolerance{}, kvstore.Invalid("tolerate", "must be a number of machines or a percentage, such as 2 or 5%%")
	}
	return Tolerance{count, percent}, nil
}

// String returns "" for the zero value.
func (t Tolerance) String() string {
	switch {
	case t.percent > 0:
		return strconv.Itoa(t.percent) + "%"
	case t.count > 0:
		return strconv.Itoa(t.count)
	}
	return ""
}

// allowance returns how many machines may be absent from the current stage of a rollout.
func (t Tolerance) allowance(r *release.Rollout) int {
	if r.Stage <= 1 { // no machine has shown yet that the candidate does not silence it
		return 0
	}
	selected := len(r.Machines)
	return min(max(t.count, selected*t.percent/100), selected-1) // one must remain to confirm the candidate
}

// tolerate marks the absent targets as tolerated, unless they belong to more machines than are allowed.
//
// A machine that has just stopped in order may still come back. It counts at once if there is room, because in a large
// fleet some machine always has just stopped, and a round would never end. Otherwise the round waits for it.
func (p *Progress) tolerate(allowed int) {
	for _, isAbsent := range []func(MachineState) bool{
		func(m MachineState) bool { return m.Selected && (m.silent || m.left) },
		func(m MachineState) bool { return m.Selected && m.silent },
	} {
		if absent := len(p.names(isAbsent)); absent <= allowed {
			for i, m := range p.Machines {
				p.Machines[i].Tolerated = isAbsent(m)
			}
			p.spare = allowed - absent
			return
		}
	}
}

// Tolerated returns the names of the machines without which the rollout continues.
func (p Progress) Tolerated() []string {
	return p.names(func(m MachineState) bool { return m.Tolerated })
}

// FailsOnlyByAbsence reports whether selected machines have left or fallen silent, and none has failed in another way.
func (p Progress) FailsOnlyByAbsence() bool {
	hasOtherFailure := func(m MachineState) bool { return m.HasFailed() && !m.silent && !m.left }
	return slices.ContainsFunc(p.Machines, MachineState.HasFailed) && !slices.ContainsFunc(p.Machines, hasOtherFailure)
}
