//go:build process

package world

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// reduce returns a part of a schedule that still fails. begun is the number of steps that had begun at its failure.
//
// An attempt that passes costs as much as its simulated time, and most failures need only the last few steps. So reduce
// first tries those alone. It then removes ever smaller groups of steps, idle time, options, limits and workloads.
func reduce(s schedule, begun int, fails func(schedule) bool) schedule {
	try := func(change func(*schedule)) bool {
		smaller := s
		smaller.Steps, smaller.Setup = slices.Clone(s.Steps), slices.Clone(s.Setup)
		smaller.Without, smaller.Limits = slices.Clone(s.Without), maps.Clone(s.Limits)
		change(&smaller)
		if smaller.String() == s.String() || !fails(smaller) {
			return false
		}
		s = smaller
		return true
	}
	for size := 1; size < 2*begun; size *= 2 {
		if try(func(s *schedule) { s.keepOnly(max(0, begun-size), begun) }) {
			break
		}
	}
	for size := (len(s.Steps) + 1) / 2; size > 0; size /= 2 {
		for end := len(s.Steps); end > 0; end -= size {
			try(func(s *schedule) { s.Steps = slices.Delete(s.Steps, max(0, end-size), end) })
		}
	}
	try(func(s *schedule) { s.keepOnly(0, len(s.Steps)) })
	for i := len(s.Setup) - 1; i >= 0; i-- {
		try(func(s *schedule) { s.Setup = slices.Delete(s.Setup, i, i+1) })
	}
	try(func(s *schedule) { s.Pause = 0 })
	if !try(func(s *schedule) { s.Limits = nil }) {
		for _, name := range slices.Sorted(maps.Keys(s.Limits)) {
			try(func(s *schedule) { delete(s.Limits, name) })
		}
	}
	for _, workload := range workloads {
		if hasPrograms(s) && s.runs(workload) && !s.needs(workload) && len(s.Without) < len(workloads)-1 {
			try(func(s *schedule) { s.Without = append(s.Without, workload) })
		}
	}
	return s
}

// needs reports whether a step would fail for the mere lack of a workload, which a reduction would take for the original failure.
func (s schedule) needs(workload string) bool {
	return workload == folderWorkload && slices.ContainsFunc(s.Steps, func(one step) bool { return one.InRollout })
}

// keepOnly leaves a range of the steps, without idle time before them.
func (s *schedule) keepOnly(first, end int) {
	s.Steps = s.Steps[first:end]
	for i := len(s.Steps) - 1; i >= 0; i-- {
		if s.Steps[i].Burst == s.Steps[0].Burst {
			s.Steps[i].At -= max(0, s.Steps[0].At-duration(10*time.Second))
		}
	}
}

func TestReduce_KeepsOnlyWhatTheFailureNeeds(t *testing.T) {
	s := schedule{Pause: duration(time.Hour), Setup: []string{withAgents, withPasswords}, Limits: map[string]int{"a": 1, "b": 2}}
	for i := range 21 {
		s.Steps = append(s.Steps, step{At: duration(time.Duration(i) * time.Minute), Action: fmt.Sprint("a", i)})
	}
	got := reduce(s, 19, func(s schedule) bool {
		return s.has(withPasswords) && s.Limits["b"] == 2 && s.runs(jobsWorkload) &&
			strings.Contains(s.String(), `"a4"`) && strings.Contains(s.String(), `"a17"`)
	})
	want := schedule{Setup: []string{withPasswords}, Steps: []step{
		{At: duration(10 * time.Second), Action: "a4"}, {At: duration(13*time.Minute + 10*time.Second), Action: "a17"},
	}}
	want.Limits, want.Without = map[string]int{"b": 2}, []string{keysWorkload, lockWorkload, registryWorkload, folderWorkload}
	if got.String() != want.String() {
		t.Errorf("got %v\nwant %v", got, want)
	}
}

func TestReduce_KeepsTheMachinesOfARollout(t *testing.T) {
	s := schedule{Steps: []step{{Action: "a", InRollout: true}}}
	got := reduce(s, 1, func(s schedule) bool { return len(s.Steps) == 1 })
	if !got.runs(folderWorkload) || got.runs(jobsWorkload) {
		t.Errorf("got %v, want only the workload %s", got, folderWorkload)
	}
}
