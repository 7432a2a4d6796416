package publisher

import (
	"context"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
)

// A StagePlan is what a stage would select among the machines that report now.
type StagePlan struct {
	Stage    string   `json:"stage"`
	Machines []string `json:"machines"` // in addition to those of the earlier stages
	Err      error    `json:"-"`        // why Publish would reject the rollout
}

// Preview returns the plans of the stages of a proposal. It changes nothing.
func (f Folder) Preview(ctx context.Context, p Proposal) ([]StagePlan, error) {
	plans, _, err := f.preview(ctx, p)
	return plans, err
}

// preview also returns the machines.
func (f Folder) preview(ctx context.Context, p Proposal) ([]StagePlan, []machines.Machine, error) {
	l, err := f.ReadLog(ctx)
	if err != nil {
		return nil, nil, err
	}
	roster, err := f.roster(ctx)
	if err != nil {
		return nil, nil, err
	}
	roster.FindDead(ctx)
	all := release.Blobs{}
	_, plans := p.planStages(l, release.HashOf(all.AddPages(addChanges(all, f.Prefix, p.Changes))), roster.Machines())
	return plans, roster.Machines(), nil
}

// planStages returns the selector for the changes with a hash, and what it selects in each stage.
func (p Proposal) planStages(l release.Log, changes string, all []machines.Machine) (sel selector, plans []StagePlan) {
	for _, c := range p.Changes {
		sel.keys = append(sel.keys, c.Key)
	}
	slices.Sort(sel.keys)
	last, isRetry := l.LastAttempt(changes)
	if isRetry {
		sel.last = *last.Attempt
	}
	// An operator has decided on an abort, and chooses the machines with a tag or a name.
	needsSuspects := isRetry && !p.Elsewhere && last.Status != release.Aborted && !p.Stages[0].isNamed() && time.Since(last.Time) < retryWindow

	var earlier []string
	for i, stage := range p.Stages {
		selected, err := sel.extend(stage, earlier, all)
		one := StagePlan{Stage: formatStages(p.Stages[i : i+1]), Machines: []string{}, Err: err}
		for _, name := range selected {
			if !release.ContainsName(earlier, name) {
				one.Machines = append(one.Machines, name)
			}
		}
		if err == nil {
			earlier = selected
		}
		if i == 0 && needsSuspects {
			if name := sel.missingSuspect(selected, all); name != "" {
				one.Err = &RetryError{last.Number, name}
			}
		}
		plans = append(plans, one)
	}
	return sel, plans
}
