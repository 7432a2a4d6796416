package httpapi

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
)

var errNoScrubber = status.Error(codes.Unimplemented, "kvorum: this server cannot scrub")

// scrubs serves the routes that remove deleted values from the files of all members.
type scrubs struct{ *member }

// startScrub returns what the scrub does not cover, as of a state that all members have before they begin.
func (sc scrubs) startScrub(r *request) (*apiclient.StartedScrub, error) {
	scrubber, ok := sc.backend.(memberinfo.Scrubber)
	if !ok {
		return nil, errNoScrubber
	}
	view, err := sc.gate.Reads.View(r.ctx, true)
	if err != nil {
		return nil, err
	}
	response := &apiclient.StartedScrub{Revision: int64(view.Revision), Compacted: int64(max(view.Compacted, 0))}
	if view.ReadOnly() != nil {
		response.Follows = view.Follow().Source
	}
	if sc.options.Backups != nil {
		response.Backups = sc.options.Backups.Location()
	}
	if response.Members, err = scrubber.StartScrub(r.ctx); err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "kvorum: cannot scrub: %v", err)
	}
	return response, nil
}

func (sc scrubs) getScrub(r *request) (*apiclient.Scrubs, error) {
	scrubber, ok := sc.backend.(memberinfo.Scrubber)
	if !ok {
		return nil, errNoScrubber
	}
	return &apiclient.Scrubs{Members: scrubber.Scrubs(r.ctx)}, nil
}
