package publisher

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
)

// Progress is the state of a rollout.
type Progress struct {
	Release   int64          `json:"release"`
	Stages    []string       `json:"stages"`
	Stage     int            `json:"stage" doc:"Counted from 1."`
	Observing bool           `json:"observing" doc:"All selected machines have applied the candidate."`
	Machines  []MachineState `json:"machines"`

	AwaitsApproval bool       `json:"awaits_approval,omitempty" doc:"The stage is manual, and can be approved now."`
	ObservedUntil  *time.Time `json:"observed_until,omitempty" doc:"When the observation ends, by the publisher's clock."`

	spare int // how many more machines may be absent
}

// MachineState is what a rollout has done to one target of a machine.
type MachineState struct {
	Machine  string           `json:"machine"`
	Target   string           `json:"target"`
	Selected bool             `json:"selected"`
	Outcome  machines.Outcome `json:"outcome" enum:"applied,rejected,broken,pending"`
	Release  int64            `json:"release" doc:"The release or candidate that is installed; 0: none."`
	Error    string           `json:"error,omitempty"`
	Shared   bool             `json:"shared,omitempty" doc:"Several processes use this name and target."`

	Tolerated bool `json:"tolerated,omitempty" doc:"It has left or is silent, and the rollout continues without it."`

	confirmed bool // it has applied the candidate, and said so in the current round
	overdue   bool // it has not confirmed that round in time
	left      bool // it has stopped in order
	silent    bool // it has stopped reporting, without an error
}

// HasFailed reports whether the target ends the rollout.
func (m MachineState) HasFailed() bool { return m.isRequired() && (m.Error != "" || m.overdue) }

// HasReportedError reports whether Error is a text of the machine, which may quote a value, rather than one of the publisher.
func (m MachineState) HasReportedError() bool {
	return !m.silent && !slices.Contains([]string{"", crashed, restartedTwice, sharedName}, m.Error)
}

func (m MachineState) isRequired() bool { return m.Selected && !m.Tolerated }

// Count returns how many of the selected targets have applied the candidate. It omits the tolerated ones.
func (p Progress) Count() (applied, selected int) {
	for _, m := range p.Machines {
		if m.isRequired() {
			selected++
		}
		if m.Outcome == machines.Applied {
			applied++
		}
	}
	return applied, selected
}

// IsConfirmed reports whether all selected targets have responded to the latest round.
func (p Progress) IsConfirmed() bool { return !slices.ContainsFunc(p.Machines, MachineState.isLate) }

func (p Progress) countLate() (n int) {
	for _, m := range p.Machines {
		if m.isLate() {
			n++
		}
	}
	return n
}

func (m MachineState) isLate() bool { return m.isRequired() && !m.confirmed }

// SharedNames returns the names that several processes use.
func (p Progress) SharedNames() []string {
	return p.names(func(m MachineState) bool { return m.Shared })
}

// culprits returns the names of the machines that have reported an error, hung or crashed.
func (p Progress) culprits() []string {
	return p.names(func(m MachineState) bool { return m.HasFailed() && !m.left })
}

func (p Progress) names(matches func(MachineState) bool) (names []string) {
	for _, m := range p.Machines {
		if matches(m) {
			names = append(names, m.Machine)
		}
	}
	return slices.Compact(names)
}

// RolloutError reports a candidate that was withdrawn before it was written to the folder.
type RolloutError struct {
	Release    release.Release
	Progress   Progress   // the state when the rollout ended
	Recoveries []Recovery // of the selected targets; none if the publisher was interrupted

	rollout int64
}

func (e *RolloutError) Error() string {
	text := fmt.Sprintf("release %d was rolled back in stage %d of %d: %s",
		e.Release.Number, e.Progress.Stage, len(e.Progress.Stages), e.Release.Reason)
	if e.Release.Status == release.Interrupted {
		text += " (this also happens if the cluster was restored)"
	}
	return text
}

// Rollout returns the running rollout, or nil.
func (f Folder) Rollout(ctx context.Context) (*Progress, error) {
	s, err := f.ReadState(ctx)
	if err != nil || s.Rollout == nil {
		return nil, err
	}
	roster, err := f.roster(ctx)
	if err != nil {
		return nil, err
	}
	r, _, err := f.ReadRecord(ctx, s.Rollout.Release)
	if err != nil {
		return nil, err
	}
	running, err := f.withAllNames(ctx, *s.Rollout)
	if err != nil {
		return nil, err
	}
	p := progressOf(running, r, roster.Machines(), nil)
	return &p, nil
}

func (f Folder) roster(ctx context.Context) (*machines.Roster, error) {
	return machines.Client{Store: f.Store, Timeout: f.Timeout}.Roster(ctx, f.Prefix)
}

// progressOf evaluates reports. left has the IDs of those that an orderly stop has withdrawn.
func progressOf(r *release.Rollout, candidate release.Record, all []machines.Machine, left map[string]bool) Progress {
	p := Progress{Release: r.Release, Stages: r.Stages, Stage: r.Stage, Machines: []MachineState{}}
	for _, m := range all {
		if m.Status != machines.Drained {
			p.Machines = append(p.Machines, machineStateOf(r, m, left[m.ID]))
		}
	}
	slices.SortFunc(p.Machines, func(a, b MachineState) int {
		return cmp.Or(cmp.Compare(a.Machine, b.Machine), cmp.Compare(a.Target, b.Target))
	})
	tolerance, _ := ParseTolerance(candidate.Tolerate) // without one, it is zero
	p.tolerate(tolerance.allowance(r))
	p.AwaitsApproval = candidate.AwaitsApproval(r.Stage)
	if o := candidate.Observation; o.Stage == r.Stage && !o.Manual && !o.Until.IsZero() {
		p.ObservedUntil = &o.Until
	}
	applied, selected := p.Count()
	p.Observing = applied == selected
	return p
}

func machineStateOf(r *release.Rollout, m machines.Machine, left bool) MachineState {
	s := MachineState{
		Machine: m.Machine, Target: m.Target, Release: m.Release, Outcome: machines.Pending, Shared: m.Shared,
		Selected: m.Staged && release.ContainsName(r.Machines, m.Machine), left: left,
	}
	hasTried := s.Selected && m.Trial.Rollout == r.ID
	switch {
	case hasTried && m.Trial.Error != "":
		s.Outcome, s.Error = m.Trial.Outcome(), m.Trial.Error
	case m.Status == machines.Silent:
		s.Error = "it has stopped reporting"
		s.silent = true
	case hasTried:
		s.Outcome, s.confirmed = machines.Applied, m.Trial.Round == r.Round
	}
	return s
}
