package httpapi

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/backend"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

var errNoScrubber = status.Error(codes.Unimplemented, "kvorum: this server cannot scrub")

// startScrub returns what the scrub does not cover, as of a state that all members have before they begin.
func (a *API) startScrub(r *request) (*apiclient.StartedScrub, error) {
	scrubber, ok := a.backend.(backend.Scrubber)
	if !ok {
		return nil, errNoScrubber
	}
	view, err := a.gate.Reads.View(r.ctx, true)
	if err != nil {
		return nil, err
	}
	response := &apiclient.StartedScrub{Revision: int64(view.Revision), Compacted: int64(max(view.Compacted, 0))}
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

func (a *API) getScrub(r *request) (*apiclient.Scrubs, error) {
	scrubber, ok := a.backend.(backend.Scrubber)
	if !ok {
		return nil, errNoScrubber
	}
	return &apiclient.Scrubs{Members: scrubber.Scrubs(r.ctx)}, nil
}
