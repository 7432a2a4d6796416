package release

import (
	"slices"
)

// An Attempt is what the record of a staged release tells a later rollout of the same changes (RO7). It is stored with
// the first stage, so that it outlasts a publisher that is killed.
//
// A stage prefers healthy machines. If each rollout chose afresh, a pipeline that retries a bad change would therefore break another
// machine each time, until none is left. So the record names the suspects: the machines that have tried the changes, and may have been
// harmed by them. A repetition must select those first, and is rejected if it cannot (RetryError).
//
// That alone would block the changes whenever a suspect is shut down for an unrelated reason. So a suspect without a known failure is
// excused, and may be replaced after it has left. This is allowed only once (Departed), since the changes may be why it has left.
type Attempt struct {
	Changes  string   `json:"changes"`            // the hash of their pages
	Machines []string `json:"machines,omitempty"` // the suspects; none once the release is promoted

	// Excused are the suspects that are not known to have reported an error, hung or crashed. A repetition prefers them
	// too, but replaces one that has left.
	Excused []string `json:"excused,omitempty"`

	// Departed says that a machine of a first stage has left, in this attempt or before it. A program may also exit in order
	// because of the changes, so later attempts excuse nobody.
	Departed bool `json:"departed,omitempty"`
}

const suspectsMax = 100 // keeps a record small

// suspect puts machines first among the suspects.
func (a *Attempt) suspect(names []string) {
	others := slices.DeleteFunc(a.Machines, func(name string) bool { return slices.Contains(names, name) })
	all := slices.Concat(names, others)
	a.Machines = all[:min(len(all), suspectsMax)]
}

// Begin sets the suspects of an attempt that follows another one, which may be zero, and has a first stage.
func (a *Attempt) Begin(last Attempt, first []string) {
	if len(except(first, last.Machines)) == 0 { // it replaces none of the earlier ones
		a.Machines = slices.Clone(last.Machines)
	}
	a.Departed = last.Departed || len(except(last.Excused, slices.Concat(first, a.Machines))) > 0
	a.suspect(first)
	if !a.Departed {
		a.Excused = except(a.Machines, last.Blamed())
	}
}

// Fail makes suspects of the machines that have failed. Those of the first stage remain suspects only if it has failed.
// someLeft says that a machine has stopped in order during the stage.
func (a *Attempt) Fail(stage int, culprits []string, someLeft bool) {
	if len(culprits) > 0 && stage > 1 {
		a.Machines = nil
	}
	a.suspect(culprits)
	a.Excused = slices.DeleteFunc(except(a.Excused, culprits), func(name string) bool { return !slices.Contains(a.Machines, name) })
	if stage == 1 && someLeft {
		a.Departed = true
	}
}

// Blamed returns the suspects that are not excused.
func (a Attempt) Blamed() []string { return except(a.Machines, a.Excused) }

func except(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

// LastAttempt returns the newest record that has tried some changes, if any.
func (l Log) LastAttempt(changes string) (Record, bool) {
	for _, number := range l.Numbers() {
		if r := l.Records[number]; r.Attempt != nil && r.Attempt.Changes == changes {
			return r, true
		}
	}
	return Record{}, false
}
