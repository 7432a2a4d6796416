package diagnose

import (
	"context"
	"fmt"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/rules/health"
)

// severalClusters reports whether the configured endpoints belong to more than one cluster. Each of those may be
// healthy, so no member can report it.
func severalClusters(ctx context.Context, a *cli.App, cfg clientv3.Config) (v health.Verdict, several bool) {
	if len(cfg.Endpoints) < 2 {
		return v, false
	}
	var ids []uint64
	endpoints := map[uint64][]string{}
	for i, r := range statusOfAll(ctx, a, cfg, cfg.Endpoints) {
		id := r.GetHeader().GetClusterId()
		if id != 0 && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
		endpoints[id] = append(endpoints[id], cfg.Endpoints[i])
	}
	var groups []string
	for _, id := range ids {
		groups = append(groups, fmt.Sprintf("%x at %s", id, strings.Join(endpoints[id], " and ")))
	}
	return health.Verdict{
		ID: "several-clusters", Level: health.Bad, Short: "several clusters",
		Title: fmt.Sprintf("The endpoints belong to %d different clusters.", len(ids)),
		Text:  "They are " + strings.Join(groups, ", ") + ".",
	}, len(ids) > 1
}

var severalClustersFinding = finding{
	ID: "several-clusters", Level: health.Bad, Title: "Clients with these endpoints read and write different data",
	Text: `If the clusters are meant to be separate, as a standby is, check each with its own endpoints. If "kvorum ` +
		`restore" was run on several members, keep the one with the best data. Stop the others, and let them rejoin it: ` +
		`see "kvorum rejoin --help".`,
	Commands: []string{"kvorum endpoint status -w table"},
}
