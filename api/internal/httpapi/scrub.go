package httpapi

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/backend"
	"github.com/kvorum/kvorum/state"
)

var errNoScrubber = status.Error(codes.Unimplemented, "kvorum: this server cannot scrub")

// startScrub returns what the scrub does not cover, as of a state that all members have before they begin.
func (a *API) startScrub(r *request) (any, error) {
	scrubber, ok := a.backend.(backend.Scrubber)
	if !ok {
		return nil, errNoScrubber
	}
	view, err := a.gate.View(r.ctx, true)
	if err != nil {
		return nil, err
	}
	response := struct {
		Revision  state.Revision  `json:"revision"`
		Compacted state.Revision  `json:"compacted"`
		Follows   string          `json:"follows,omitempty"`
		Backups   string          `json:"backups,omitempty"`
		Members   []backend.Scrub `json:"members"`
	}{Revision: view.Revision, Compacted: max(view.Compacted, 0)}
	if view.ReadOnly() != nil {
		response.Follows = view.Follow().Source
	}
	if a.options.Backups != nil {
		response.Backups = a.options.Backups.Location()
	}
	if response.Members, err = scrubber.StartScrub(r.ctx); err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "kvorum: cannot scrub: %v", err)
	}
	return response, nil
}

func (a *API) getScrub(r *request) (any, error) {
	scrubber, ok := a.backend.(backend.Scrubber)
	if !ok {
		return nil, errNoScrubber
	}
	return struct {
		Members []backend.Scrub `json:"members"`
	}{scrubber.Scrubs(r.ctx)}, nil
}
