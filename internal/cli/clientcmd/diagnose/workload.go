package diagnose

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

// workloadTimeout is the time limit for each endpoint. A member that works responds within a second.
const workloadTimeout = 3 * time.Second

// workloadFindings returns the findings that name users, prefixes, services and queues, or none if they are unknown.
func workloadFindings(ctx context.Context, s *cli.Session) (all []finding) {
	var response apiclient.Findings
	if _, err := s.Request(ctx, apiclient.Request{Path: "findings", Timeout: workloadTimeout}, &response); err != nil {
		return nil
	}
	for _, t := range response.Findings {
		all = append(all, findingOf(t))
	}
	return all
}
