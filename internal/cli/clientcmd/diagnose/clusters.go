package diagnose

import (
	"context"
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/followpb"
)

// severalClusters reports whether the configured endpoints belong to more than one cluster. Each of those may be
// healthy, so no member can report it. A standby does not count beside its source: clients list both to follow a promotion.
func severalClusters(ctx context.Context, a *cli.App, cfg clientv3.Config) (v health.Verdict, several bool) {
	if len(cfg.Endpoints) < 2 {
		return v, false
	}
	var ids []uint64
	endpoints, isStopped := map[uint64][]string{}, map[uint64]bool{}
	for i, r := range statusOfAll(ctx, a, cfg, cfg.Endpoints) {
		id := r.GetHeader().GetClusterId()
		if id != 0 && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
		endpoints[id] = append(endpoints[id], cfg.Endpoints[i])
		isStopped[id] = isStopped[id] || slices.ContainsFunc(r.GetErrors(), func(e string) bool { return strings.Contains(e, "CORRUPT") })
	}
	for _, id := range slices.Clone(ids) {
		if len(ids) < 2 {
			break
		}
		// A promoted standby accepts writes, so its source must have stopped its own.
		source, f := sourceOf(ctx, a, cfg, endpoints[id][0], endpoints)
		if f != nil && ((!f.Promoted && source == 0) || (slices.Contains(ids, source) && source != id && (!f.Promoted || isStopped[source]))) {
			ids = slices.DeleteFunc(ids, func(other uint64) bool { return other == id })
		}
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

// sourceOf returns the status of a standby at an endpoint, or nil. It also returns the ID of the source, or 0 if that does not
// respond to this client. known has endpoints by the ID of their cluster.
func sourceOf(
	ctx context.Context, a *cli.App, cfg clientv3.Config, endpoint string, known map[uint64][]string,
) (uint64, *followpb.StatusResponse) {
	s, err := a.Open(ctx, a.Only(cfg, endpoint), cli.StartupWait(0))
	if err != nil {
		return 0, nil
	}
	defer s.Close()
	limited, cancel := context.WithTimeout(ctx, a.DialTimeout)
	defer cancel()
	f, err := followpb.NewFollowClient(s.Client.ActiveConnection()).Status(limited, new(followpb.StatusRequest))
	if err != nil || f.Source == "" {
		return 0, nil
	}
	source := &pb.Member{ClientURLs: strings.Split(f.Source, ",")}
	for id, endpoints := range known {
		if id != 0 && slices.ContainsFunc(endpoints, func(endpoint string) bool { return advertises(source, endpoint) }) {
			return id, f
		}
	}
	for _, r := range statusOfAll(ctx, a, cfg, source.ClientURLs) { // the standby may know its source by other names
		if r != nil {
			return r.Header.GetClusterId(), f
		}
	}
	return 0, f
}

var severalClustersFinding = finding{
	ID: "several-clusters", Level: health.Bad, Title: "Clients with these endpoints read and write different data",
	Text: `If the clusters are meant to be separate, check each with its own endpoints. If "kvorum ` +
		`restore" was run on several members, keep the one with the best data. Stop the others, and let them rejoin it: ` +
		`see "kvorum rejoin --help".`,
	Commands: []string{"kvorum endpoint status -w table"},
}
