package publisher

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
)

// A selector chooses the machines for the stages of one candidate.
type selector struct {
	keys []string        // that the candidate changes, sorted
	last release.Attempt // the last one with the same changes; its suspects are in the order of preference
}

// A prospect is what the targets of one machine have in common.
type prospect struct{ reads, hasFailed, isShared bool }

func isEligible(m machines.Machine) bool {
	return m.Staged && m.Status != machines.Silent && m.Status != machines.Drained
}

// prospects returns the machines that a stage may select, by name.
func (sel selector) prospects(all []machines.Machine, s Stage) map[string]prospect {
	found := map[string]prospect{}
	for _, m := range all {
		if p := found[m.Machine]; s.admits(m) {
			found[m.Machine] = prospect{reads: p.reads || m.Reads(sel.keys), hasFailed: p.hasFailed || m.Status == machines.Failed}
		}
	}
	for _, m := range all { // a stage selects all targets of a name, whatever their tags
		if p, ok := found[m.Machine]; ok && isEligible(m) && m.Shared {
			p.isShared = true
			found[m.Machine] = p
		}
	}
	return found
}

// extend returns the sorted names of the machines that have the candidate during a stage. If any machine reads a changed
// key, only those are added and counted, because the others cannot fail on the candidate.
func (sel selector) extend(s Stage, earlier []string, all []machines.Machine) ([]string, error) {
	prospects := sel.prospects(all, s)
	if len(prospects) == 0 {
		return nil, conflictf("stage %v selects no machine: %s", s, whyEmpty(s, all))
	}
	names, counted := slices.Collect(maps.Keys(prospects)), len(earlier)
	if slices.ContainsFunc(names, func(name string) bool { return prospects[name].reads }) {
		names = slices.DeleteFunc(names, func(name string) bool { return !prospects[name].reads })
		for _, name := range earlier {
			if p, ok := prospects[name]; ok && !p.reads {
				counted--
			}
		}
	}
	// A shared name cannot be observed, so its processes are plain readers.
	example := slices.Min(names)
	names = slices.DeleteFunc(names, func(name string) bool { return prospects[name].isShared })
	if len(names) == 0 {
		return nil, conflictf("stage %v cannot observe %.200q: %s", s, example, sharedName)
	}
	slices.SortFunc(names, func(a, b string) int {
		return cmp.Or(cmp.Compare(sel.rank(a, prospects[a]), sel.rank(b, prospects[b])), cmp.Compare(a, b))
	})
	wanted := max(s.count, (len(names)*s.percent+99)/100)
	selected := slices.Clone(earlier)
	for _, name := range names {
		hasRoom := s.isNamed() || s.percent == 100 || counted < wanted
		if !hasRoom || release.ContainsName(earlier, name) {
			continue
		}
		selected, counted = append(selected, name), counted+1
	}
	slices.Sort(selected)
	return selected, nil
}

// whyEmpty explains why a stage admits no machine.
func whyEmpty(s Stage, all []machines.Machine) string {
	silent := slices.IndexFunc(all, func(m machines.Machine) bool { return m.Staged && m.Status == machines.Silent && s.matches(m) })
	switch {
	case silent >= 0:
		return fmt.Sprintf("those that it could select are silent, such as %.200q; check that they run and reach the cluster",
			all[silent].Machine)
	case s.machine != "":
		return "none of those that take part has that name; kvorum machines lists them"
	case slices.ContainsFunc(all, isEligible):
		return "none of those that take part runs with --tag " + s.tag
	}
	return "a machine takes part if it runs sync with --report on this folder, and its user has grants on the folder's " +
		"--reports and --releases; it notices a new grant within a minute"
}

// rank orders the machines. A suspect comes first, so that a bad candidate harms no other machine (RO7). Otherwise the
// result of a machine that has already failed says little about the candidate.
func (sel selector) rank(name string, p prospect) int {
	switch i := slices.Index(sel.last.Machines, name); {
	case i >= 0:
		return i - len(sel.last.Machines)
	case p.hasFailed:
		return 1
	}
	return 0
}

// missingSuspect returns a suspect that another machine replaces in the first stage, or "". An operator who has drained
// a suspect has given it up. One excused suspect may be replaced once it has left, but not while it is silent: it may have crashed.
func (sel selector) missingSuspect(first []string, all []machines.Machine) string {
	if !slices.ContainsFunc(first, func(name string) bool { return !slices.Contains(sel.last.Machines, name) }) {
		return ""
	}
	hasReplaced := false
	for _, name := range sel.last.Machines {
		isDrained := func(m machines.Machine) bool { return m.Machine == name && m.Status == machines.Drained }
		isListed := func(m machines.Machine) bool { return m.Machine == name }
		hasLeft := slices.Contains(sel.last.Excused, name) && !slices.ContainsFunc(all, isListed)
		switch {
		case release.ContainsName(first, name), slices.ContainsFunc(all, isDrained):
		case hasLeft && !hasReplaced:
			hasReplaced = true
		default:
			return name
		}
	}
	return ""
}

// retryWindow is how long a repetition needs the suspects. It covers the retries of a pipeline, and ends because
// machines are eventually replaced. Afterwards the suspects are only preferred.
const retryWindow = 24 * time.Hour

// RetryError rejects a rollout that would try the changes of a failed one on another machine.
type RetryError struct {
	Release int64 // the failed one
	Machine string
}

func (e *RetryError) Error() string {
	return fmt.Sprintf("release %d has tried the same changes on %.200q without success, and that machine cannot be selected now",
		e.Release, e.Machine)
}
