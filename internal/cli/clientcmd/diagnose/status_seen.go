package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// A member's verdict never overrules what the command has seen itself.

// overrule returns the verdict of status, given that a member has called the cluster healthy.
func overrule(
	ctx context.Context, a *cli.App, cfg clientv3.Config, v health.Verdict, members []memberStatus,
) health.Verdict {
	var unreachable, leaders []string
	for _, m := range members {
		switch {
		case m.Role == "unreachable" && !m.Replica: // a read replica may be reachable only from its own site
			unreachable = append(unreachable, cmp.Or(m.Name, m.ID))
		case m.Role == "leader":
			leaders = append(leaders, m.Endpoint)
		}
	}
	var clusters health.Verdict
	var several bool
	var comparing sync.WaitGroup // concurrently, since both wait for the endpoints that are down
	comparing.Go(func() { clusters, several = severalClusters(ctx, a, cfg) })
	parts, split := splitSeenFromHere(ctx, a, cfg, leaders)
	comparing.Wait()
	if several {
		return clusters
	}
	if split {
		return parts
	}
	if len(unreachable) == 0 {
		return v
	}
	names := strings.Join(unreachable, ", ")
	return health.Verdict{
		ID: "member-unreachable", Level: health.Warn, Short: names + " unreachable",
		Title: "This client cannot reach " + names + ".", Text: "The members report: " + v.Title,
	}
}

// splitSeenFromHere reports whether two of these endpoints and the configured ones disagree for longer than a change
// of the leader explains. The configured ones matter: the member list of one part may not contain the other.
func splitSeenFromHere(ctx context.Context, a *cli.App, cfg clientv3.Config, endpoints []string) (health.Verdict, bool) {
	if len(endpoints) < 2 && len(cfg.Endpoints) < 2 {
		return health.Verdict{}, false
	}
	pair := disagreeing(ctx, a, cfg, slices.Concat(cfg.Endpoints, endpoints))
	if pair != nil {
		time.Sleep(time.Second)
		pair = disagreeing(ctx, a, cfg, pair)
	}
	return health.Verdict{
		ID: "split", Level: health.Bad, Short: "split",
		Title: fmt.Sprintf("The cluster is split: %s have different leaders or data.", strings.Join(pair, " and ")),
		Text:  "Clients that use both parts read and write different data.",
	}, pair != nil
}

var splitFinding = finding{
	ID: "several-leaders", Level: health.Bad, Title: "The members follow different leaders",
	Text: "One of them was probably started with an empty data directory and has created a second cluster. " +
		"Stop the one that the other members do not follow, and see \"kvorum rejoin --help\".",
	Commands: []string{"kvorum endpoint status -w table"},
}

// disagreeing returns two endpoints with the same cluster ID but different leaders or lineages, or nil.
func disagreeing(ctx context.Context, a *cli.App, cfg clientv3.Config, endpoints []string) []string {
	responses := statusOfAll(ctx, a, cfg, endpoints) // nil agrees with all
	for i, r := range responses {
		for j, other := range responses[:i] {
			if r.GetLeader() == 0 || other.GetLeader() == 0 || r.Header.GetClusterId() != other.Header.GetClusterId() {
				continue
			}
			if r.Leader != other.Leader || lineage.OfStatus(r).ID.Differs(lineage.OfStatus(other).ID) {
				return []string{endpoints[j], endpoints[i]}
			}
		}
	}
	return nil
}

// statusOfAll returns the status of each endpoint, or nil for one that fails.
func statusOfAll(ctx context.Context, a *cli.App, cfg clientv3.Config, endpoints []string) []*pb.StatusResponse {
	responses := make([]*pb.StatusResponse, len(endpoints))
	var requests sync.WaitGroup
	for i, endpoint := range endpoints {
		requests.Go(func() { responses[i], _ = statusOf(ctx, a, cfg, endpoint) })
	}
	requests.Wait()
	return responses
}

// clientURLs returns a client URL of each member that responds.
func clientURLs(c *health.Cluster) (urls []string) {
	for _, m := range c.Members {
		if m.Answers && len(m.ClientURLs) > 0 {
			urls = append(urls, m.ClientURLs[0])
		}
	}
	return urls
}
