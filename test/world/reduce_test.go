package world

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// reduce returns a part of a schedule that still fails. begun is the number of steps that had begun at its failure.
//
// An attempt that passes costs as much as its simulated time, and most failures need only the last few steps. So reduce
// first tries those alone. It then removes ever smaller groups of steps, the idle time before the rest, and the options.
func reduce(s schedule, begun int, fails func(schedule) bool) schedule {
	try := func(change func(*schedule)) bool {
		smaller := s
		smaller.Steps, smaller.Setup = slices.Clone(s.Steps), slices.Clone(s.Setup)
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
	return s
}

// keepOnly leaves a range of the steps, without idle time before or after them.
func (s *schedule) keepOnly(first, end int) {
	s.Length, s.Steps = 0, s.Steps[first:end] // a run lasts until its steps have ended
	for i := len(s.Steps) - 1; i >= 0; i-- {
		s.Steps[i].At -= max(0, s.Steps[0].At-duration(10*time.Second))
	}
}

func TestReduce_KeepsOnlyWhatTheFailureNeeds(t *testing.T) {
	s := schedule{Length: duration(time.Hour), Setup: []string{withAgents, withPasswords}}
	for i := range 21 {
		s.Steps = append(s.Steps, step{At: duration(time.Duration(i) * time.Minute), Action: fmt.Sprint("a", i)})
	}
	got := reduce(s, 19, func(s schedule) bool {
		return s.has(withPasswords) && strings.Contains(s.String(), `"a4"`) && strings.Contains(s.String(), `"a17"`)
	})
	want := schedule{Setup: []string{withPasswords}, Steps: []step{
		{At: duration(10 * time.Second), Action: "a4"}, {At: duration(13*time.Minute + 10*time.Second), Action: "a17"},
	}}
	if got.String() != want.String() {
		t.Errorf("got %v\nwant %v", got, want)
	}
}
