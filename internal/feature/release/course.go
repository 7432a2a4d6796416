package release

import (
	"context"
	"maps"
	"slices"

	"github.com/kvorum/kvorum/internal/feature/release/machines"
)

// courseNames limits each list of names in a course, which the record of a release stores.
const courseNames = 20

// A StageCourse describes one stage for people. Until the stage begins, its machines are a forecast.
type StageCourse struct {
	Stage    string   `json:"stage" doc:"With its time."`
	Count    int      `json:"count" doc:"The number of machines that it adds to those of the earlier stages."`
	Machines []string `json:"machines" doc:"The first 20 of them."`

	Result  string   `json:"result,omitempty" enum:"passed,failed" doc:"Missing until the stage has ended."`
	Failed  []string `json:"failed,omitempty" doc:"The first 20 machines that have failed in it, also those of earlier stages."`
	Problem string   `json:"problem,omitempty" doc:"In a forecast: why the rollout would be rejected."`
}

// The results of a stage.
const stagePassed, stageFailed = "passed", "failed"

func firstNames(names []string) []string {
	return append([]string{}, names[:min(len(names), courseNames)]...)
}

func (c *StageCourse) setMachines(names []string) {
	c.Count, c.Machines = len(names), firstNames(names)
}

func courseOf(plans []StagePlan) []StageCourse {
	course := make([]StageCourse, len(plans))
	for i, one := range plans {
		course[i].Stage = one.Stage
		course[i].setMachines(one.Machines)
		if one.Err != nil {
			course[i].Problem = one.Err.Error()
		}
	}
	return course
}

// A Forecast is what a proposal would do among the machines that report now.
type Forecast struct {
	Course []StageCourse `json:"course"`
	Others StageCourse   `json:"others" doc:"The machines that no stage selects. They follow once all stages have passed."`
	Tags   []string      `json:"tags" doc:"The first 20 tags by which a stage can select machines."`

	Failure *Failure `json:"failure,omitempty" doc:"Without stages: a rollout that has failed with these changes."`
}

// Forecast changes nothing. It needs the grant on the reports only if the proposal has stages.
func (f Folder) Forecast(ctx context.Context, p Proposal) (fc Forecast, err error) {
	fc = Forecast{Course: []StageCourse{}, Tags: []string{}}
	fc.Others.setMachines(nil)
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
	fc.Others.setMachines(slices.Sorted(maps.Keys(others)))
	return fc, nil
}
