package diagnose

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"time"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/monitoring/health"
)

// workloadTimeout is the time limit for each endpoint. A member that works responds within a second.
const workloadTimeout = 3 * time.Second

// workloadFindings returns the findings that name users, prefixes, services and queues, or none if they are unknown.
func workloadFindings(ctx context.Context, s *cli.Session) (all []finding) {
	get := apiclient.Getter(func(path string, query url.Values, into any) (json.RawMessage, error) {
		return s.Request(ctx, apiclient.Request{Path: path, Query: query, Timeout: workloadTimeout}, into)
	})
	var response apiclient.Findings
	if _, err := get("findings", nil, &response); errors.As(err, new(*apiclient.Error)) {
		// An older member lacks the route, but may report its usage.
		if top, err := get.Top(health.UsageSeconds, topRowsMax); err == nil {
			response.Findings = health.Workload{Usage: top.Usage()}.Findings()
		}
	}
	for _, t := range response.Findings {
		all = append(all, findingOf(t))
	}
	return all
}
