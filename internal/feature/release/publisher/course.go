package publisher

import (
	"context"
	"maps"
	"slices"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
)

// courseNames limits each list of names in a course, which the record of a release stores.
const courseNames = 20

// The results of a stage.
const stagePassed, stageFailed = "passed", "failed"

func firstNames(names []string) []string {
	return append([]string{}, names[:min(len(names), courseNames)]...)
}

func setMachines(c *release.StageCourse, names []string) {
	c.Count, c.Machines = len(names), firstNames(names)
}

func courseOf(plans []StagePlan) []release.StageCourse {
	course := make([]release.StageCourse, len(plans))
	for i, one := range plans {
		course[i].Stage = one.Stage
		setMachines(&course[i], one.Machines)
		if one.Err != nil {
			course[i].Problem = one.Err.Error()
		}
	}
	return course
}

// A Forecast is what a proposal would do among the machines that report now.
type Forecast struct {
	Course []release.StageCourse `json:"course"`
	Others release.StageCourse   `json:"others" doc:"The machines that no stage selects. They follow once all stages have passed."`
	Tags   []string              `json:"tags" doc:"The first 20 tags by which a stage can select machines."`

	Failure *Failure `json:"failure,omitempty" doc:"Without stages: a rollout that has failed with these changes."`
}

// Forecast changes nothing. It needs the grant on the reports only if the proposal has stages.
func (f Folder) Forecast(ctx context.Context, p Proposal) (fc Forecast, err error) {
	fc = Forecast{Course: []release.StageCourse{}, Tags: []string{}}
	setMachines(&fc.Others, nil)
	if len(p.Stages) == 0 {
		fc.Failure, err = f.FindFailure(ctx, p.Changes)
		return fc, err
	}
	plans, all, err := f.preview(ctx, p)
	if err != nil {
		return fc, err
	}
	others, tags := map[string]bool{}, map[string]bool{}
	for _, m := range all {
		if m.Status != machines.Drained {
			others[m.Machine] = true
		}
		for _, tag := range m.Tags {
			tags[tag] = true
		}
	}
	for _, one := range plans {
		for _, name := range one.Machines {
			delete(others, name)
		}
	}
	fc.Course, fc.Tags = courseOf(plans), firstNames(slices.Sorted(maps.Keys(tags)))
	setMachines(&fc.Others, slices.Sorted(maps.Keys(others)))
	return fc, nil
}
