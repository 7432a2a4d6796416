package httpapi

import (
	"cmp"
	"errors"
	"math"
	"net/http"
	"strings"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Edit is the body of a request for a release.
type Edit struct {
	publisher.Edit
	Plan *apiclient.PlanRequest `json:"plan,omitempty" doc:"Instead of key and value: a request for POST /plan. The revision is then that of its response."`
}

func (s releases) edit(r *request, f publisher.Folder) (none publisher.Result, err error) {
	user, err := s.user(r)
	if err != nil {
		return none, err
	}
	p, err := s.stagedProposal(r, f, s.proposalOf)
	if err != nil {
		return none, err
	}
	limited := f
	p.Author, p.Reader, f.Store = user, &limited, r.Store // the limit must not interrupt the write
	if len(p.Stages) == 0 {
		if err := checkFailure(r, limited, p); err != nil {
			return none, err
		}
		return f.Publish(r.Context(), p)
	}
	// The store would reject such changes only after the last stage.
	err = cmp.Or(checkSize(p.Changes, int(s.api.gate.Requests().MaxRequestBytes)-commandBytes), r.checkQuotas(s.api.backend.View(), p.Changes, true))
	if err != nil {
		return none, err
	}
	p.Limit, p.Authorize = subscriber.DefaultApplyTimeout, s.api.authorizer(r.TLS, user, p.Changes)
	result, err := s.api.rollouts.start(r.Context(), f, p)
	if errors.As(err, new(*publisher.RetryError)) {
		err = kvstore.Errorf(http.StatusConflict, "%v; to risk another one, begin the stages with machine=NAME", err)
	}
	return result, err
}

// checkFailure rejects changes without stages that have failed in a rollout, unless the request has stages=none.
func checkFailure(r *request, f publisher.Folder, p publisher.Proposal) error {
	if r.Params.Has("stages") {
		return nil
	}
	failure, err := f.FindFailure(r.Context(), p.Changes)
	if failure != nil {
		return kvstore.Errorf(http.StatusConflict, "%s: try them again in stages, or add stages=none", failure.Summary())
	}
	return err
}

// forecast accepts an empty body, for the stages alone.
func (s releases) forecast(r *request, f publisher.Folder) (none publisher.Forecast, err error) {
	if _, err := f.List(r.Context()); err != nil { // the steps below take a denial for a folder without releases
		return none, err
	}
	p, err := s.stagedProposal(r, f, func(r *request, f publisher.Folder) (p publisher.Proposal, err error) {
		var e Edit
		if r.ContentLength != 0 {
			err = r.Decode(&e)
		}
		if err != nil || (len(e.Key) == 0 && e.Plan == nil) {
			return p, err
		}
		return s.planEdit(r, f, e)
	})
	if err != nil {
		return none, err
	}
	return f.Forecast(r.Context(), p)
}

// stagedProposal returns a proposal with the first stages that exist: those of the request, its own, or the folder's.
func (s releases) stagedProposal(
	r *request, f publisher.Folder, propose func(*request, publisher.Folder) (publisher.Proposal, error),
) (p publisher.Proposal, err error) {
	stages, tolerance, err := stagesOf(r)
	if err := cmp.Or(err, release.CheckFolder(f.Prefix)); err != nil {
		return p, err
	}
	if p, err = propose(r, f); err != nil {
		return p, err
	}
	switch {
	case r.Params.Has("stages"):
		p.Stages, p.Tolerance = stages, publisher.Tolerance{}
	case len(p.Stages) == 0:
		if err := s.inheritStages(r, f, &p); err != nil {
			return p, err
		}
	}
	if !r.Params.Has("tolerate") {
		return p, nil
	}
	if len(p.Stages) == 0 {
		return p, kvstore.Invalid("tolerate", "requires the parameter stages")
	}
	p.Tolerance = tolerance
	return p, nil
}

func (s releases) inheritStages(r *request, f publisher.Folder, p *publisher.Proposal) error {
	own, err := f.Stages(r.Context())
	if err != nil {
		return err
	}
	if p.Stages, p.Tolerance, err = own.Parse(); err != nil {
		return err
	}
	_, err = state.Newest(s.api.backend.View(), func(v *state.View) (*struct{}, error) {
		return nil, folderIn(v, f.Prefix).CheckBypass(r.Context(), *p)
	})
	if errors.As(err, new(*publisher.BypassError)) {
		err = kvstore.Errorf(http.StatusConflict, "%v: release it there, or add stages=none", err)
	}
	return err
}

// proposalOf plans the edit in the body of a request, or the release that it repeats.
func (s releases) proposalOf(r *request, f publisher.Folder) (none publisher.Proposal, err error) {
	repeat, errRepeat := r.Int("repeat", 0, 1, math.MaxInt64)
	validate, errValidate := r.Bool("validate")
	if err := cmp.Or(errRepeat, errValidate); err != nil {
		return none, err
	}
	validate = validate || !r.Params.Has("validate")
	if repeat != 0 {
		return f.PlanRepeat(r.Context(), repeat)
	}
	var e Edit
	if err := r.Decode(&e); err != nil {
		return none, err
	}
	p, err := s.planEdit(r, f, e)
	for _, c := range p.Changes {
		if format, known := folder.SyntaxOf(c.Key); known && validate && !c.Delete {
			if err := folder.CheckSyntax(c.Value, format); err != nil {
				return none, kvstore.Invalid("value", "does not parse: %v; correct it, or add validate=false", err)
			}
		}
	}
	return p, err
}

// planEdit plans several keys at the revision that the caller has reviewed, so that the release has exactly those changes.
func (s releases) planEdit(r *request, f publisher.Folder, e Edit) (none publisher.Proposal, err error) {
	switch {
	case e.Plan == nil:
		return f.PlanEdit(r.Context(), e.Edit)
	case len(e.Key) > 0 || len(e.Value) > 0 || e.Revision < 0:
		return none, kvstore.Invalid("plan", "replaces key and value, and its revision must not be negative")
	}
	p, err := browser{s.api.member}.runPlanner(r, e.Revision, planner{PlanRequest: *e.Plan, forRelease: true})
	switch {
	case err != nil:
		return none, err
	case p.response.Conflicts > 0 && !p.Force:
		return none, kvstore.Errorf(http.StatusConflict, "the plan has conflicts: to overwrite those keys, add force")
	case len(p.response.Leases) > 0:
		return none, kvstore.Invalid("plan", "needs new leases, which a release cannot grant: use kvorum apply")
	case len(p.changes) == 0:
		return none, kvstore.Invalid("plan", "changes no key")
	}
	for _, c := range p.changes {
		if !strings.HasPrefix(c.Key, f.Prefix) {
			return none, kvstore.Invalid("plan", "changes the key %.200q, which is not below the folder", c.Key)
		}
	}
	return publisher.Proposal{Changes: p.changes, Revision: p.response.Revision, Message: e.Message}, nil
}

// stagesOf parses the parameters stages and tolerate.
func stagesOf(r *request) (stages []publisher.Stage, tolerance publisher.Tolerance, err error) {
	if hasStages(r.Request) {
		stages, err = publisher.ParseStages(r.Params.Get("stages"), publisher.DefaultObserve)
	}
	if err == nil && r.Params.Has("tolerate") {
		tolerance, err = publisher.ParseTolerance(r.Params.Get("tolerate"))
	}
	return stages, tolerance, err
}

func hasStages(r *route.Request) bool {
	return r.Params.Has("stages") && r.Params.Get("stages") != publisher.NoStages
}

func setStages(r *request, f publisher.Folder) (none publisher.FolderStages, err error) {
	stages, tolerance, err := stagesOf(r)
	switch {
	case err != nil:
		return none, err
	case !r.Params.Has("stages"): // a missing parameter must not remove them
		return none, kvstore.Invalid("stages", "is required")
	}
	return f.SetStages(r.Context(), stages, tolerance)
}
