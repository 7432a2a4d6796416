package diagnose

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/monitoring/health"
)

// getFrom sends one GET request to the HTTP API with another configuration than the command's session.
func getFrom(ctx context.Context, a *cli.App, cfg clientv3.Config, path string, into any) error {
	s, err := a.Open(ctx, cfg, cli.Lazy)
	if err != nil {
		return err
	}
	defer s.Close()
	_, err = s.Request(ctx, apiclient.Request{Path: path}, into)
	return err
}

// report is a member's report on the cluster.
type report struct {
	health.Cluster
	asked, answered time.Time // start and end of the request

	// elsewhere is set if the first member to respond has no quorum, and the report comes from another one. It is the
	// configuration for that member.
	elsewhere *clientv3.Config
}

func (r *report) hasQuorum() bool { return r.Answering >= r.Needed }

func getReport(ctx context.Context, a *cli.App, cfg clientv3.Config) (r report, err error) {
	r.asked = time.Now()
	err = getFrom(ctx, a, cfg, "cluster", &r.Cluster)
	r.answered = time.Now()
	return r, err
}

// askCluster requests a report on the cluster. A member that is cut off reports a lost quorum, so such a report counts
// only if no other member has a better one. If all endpoints fail, a member's rejection takes precedence over the
// failure to reach another one.
func askCluster(ctx context.Context, a *cli.App, cfg clientv3.Config) (_ report, err error) {
	for ; len(cfg.Endpoints) > 0 && (err == nil || ctx.Err() == nil); cfg.Endpoints = cfg.Endpoints[1:] {
		r, failure := getReport(ctx, a, cfg)
		if failure == nil && r.hasQuorum() {
			return r, nil
		}
		if failure == nil {
			return askOthers(ctx, a, cfg, r), nil
		}
		if !errors.As(err, new(*apiclient.Error)) {
			err = failure
		}
	}
	return report{}, err
}

// askOthers returns the first report with a quorum from the configured endpoints or the advertised client URLs of the
// other voters, together with the findings that only the minority knows. If there is none, it returns minority.
func askOthers(ctx context.Context, a *cli.App, cfg clientv3.Config, minority report) report {
	endpoints := slices.Clone(cfg.Endpoints)
	noQuorum := minority.Status.ID == "no-quorum" // an isolated read replica claims nothing about the quorum
	for _, m := range minority.Members {
		if noQuorum && m.Voter && !m.Answers {
			endpoints = append(endpoints, m.ClientURLs...)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, a.DialTimeout+cli.ProbeTimeout) // the other members are probably down
	defer cancel()
	var requests sync.WaitGroup
	reports := make([]report, len(endpoints))
	for i, endpoint := range endpoints {
		if slices.Index(endpoints, endpoint) < i {
			continue
		}
		requests.Go(func() {
			only := a.Only(cfg, endpoint)
			r, err := getReport(ctx, a, only)
			// An advertised URL may now belong to another cluster, or to one that has dropped the minority.
			includes := slices.ContainsFunc(r.Members, func(m health.Member) bool { return m.ID == minority.Member })
			if err == nil && r.hasQuorum() && (i < len(cfg.Endpoints) || (r.ID == minority.ID && includes)) {
				r.elsewhere = &only
				reports[i] = r
				cancel()
			}
		})
	}
	requests.Wait()
	i := slices.IndexFunc(reports, func(r report) bool { return r.elsewhere != nil })
	if i < 0 {
		return minority
	}
	if noQuorum && reports[i].Member != minority.Member {
		reports[i].AddFindingsOf(&minority.Cluster)
	}
	return reports[i]
}
