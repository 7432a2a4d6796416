package httpapi

import (
	"cmp"
	"errors"
	"math"
	"net/http"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/folder"
	"github.com/kvorum/kvorum/internal/recipe/release"
)

func (s releases) edit(r *request, f release.Folder) (none release.Result, err error) {
	user, errUser := s.user(r)
	stages, tolerance, errStages := stagesOf(r)
	if err := cmp.Or(errUser, errStages, release.CheckFolder(f.Prefix)); err != nil {
		return none, err
	}
	p, err := proposalOf(r, f)
	if err != nil {
		return none, err
	}
	if len(stages) > 0 {
		p.Stages, p.Tolerance = stages, tolerance
	}
	limited := f
	p.Author, p.Reader, f.Store = user, &limited, r.Store // the limit must not interrupt the write
	if len(p.Stages) == 0 {
		return f.Publish(r.Context(), p)
	}
	// The store would reject such changes only after the last stage.
	err = cmp.Or(checkSize(p.Changes, s.api.options.RequestBytesMax-commandBytes), r.checkQuotas(s.api.backend.View(), p.Changes, true))
	if err != nil {
		return none, err
	}
	p.Limit, p.Authorize = release.DefaultApplyTimeout, s.api.authorizer(r.TLS, user, p.Changes)
	result, err := s.api.rollouts.start(r.Context(), f, p)
	if errors.As(err, new(*release.RetryError)) {
		err = coord.Errorf(http.StatusConflict, "%v; to risk another one, begin the stages with machine=NAME", err)
	}
	return result, err
}

// proposalOf plans the edit in the body of a request, or the release that it repeats.
func proposalOf(r *request, f release.Folder) (none release.Proposal, err error) {
	repeat, errRepeat := r.Int("repeat", 0, 1, math.MaxInt64)
	validate, errValidate := r.Bool("validate")
	if err := cmp.Or(errRepeat, errValidate); err != nil {
		return none, err
	}
	if repeat != 0 {
		return f.PlanRepeat(r.Context(), repeat)
	}
	var e release.Edit
	if err := r.Decode(&e); err != nil {
		return none, err
	}
	if format, known := folder.SyntaxOf(string(e.Key)); known && validate {
		if err := folder.CheckSyntax(e.Value, format); err != nil {
			return none, coord.Invalid("value", "does not parse: %v", err)
		}
	}
	return f.PlanEdit(r.Context(), e)
}

// stagesOf parses the parameters stages and tolerate.
func stagesOf(r *request) (stages []release.Stage, tolerance release.Tolerance, err error) {
	if r.Params.Has("stages") {
		stages, err = release.ParseStages(r.Params.Get("stages"), release.DefaultObserve)
	}
	switch {
	case err != nil || !r.Params.Has("tolerate"):
	case len(stages) == 0:
		err = coord.Invalid("tolerate", "requires the parameter stages")
	default:
		tolerance, err = release.ParseTolerance(r.Params.Get("tolerate"))
	}
	return stages, tolerance, err
}
