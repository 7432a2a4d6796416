package diagnose

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/client/apiclient"
	"github.com/kvorum/kvorum/internal/rules/health"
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

// askCluster requests a member's report on the cluster, and returns the start and end times of that request. A member
// that is cut off reports a lost quorum, so such a report counts only if no later endpoint has a better one. If all
// fail, a member's rejection takes precedence over the failure to reach another one.
func askCluster(
	ctx context.Context, a *cli.App, cfg clientv3.Config, report *health.Cluster,
) (asked, answered time.Time, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for found := false; len(cfg.Endpoints) > 0; cfg.Endpoints = cfg.Endpoints[1:] {
		var next health.Cluster
		began := time.Now()
		failure := getFrom(ctx, a, cfg, "cluster", &next)
		if failure != nil {
			if !found && !errors.As(err, new(*apiclient.Error)) {
				err = failure
			}
			if ctx.Err() != nil {
				break
			}
			continue
		}
		quorum := next.Answering >= next.Needed
		if quorum || !found {
			*report, asked, answered, err, found = next, began, time.Now(), nil, true
		}
		if quorum {
			break
		}
		time.AfterFunc(a.DialTimeout, cancel) // the other members are probably down
	}
	if report.Time.IsZero() {
		report.Time.Time = answered // older versions do not report their time
	}
	return asked, answered, err
}

// isLeaderless reports whether a member responds to this client, and knows no leader.
func isLeaderless(ctx context.Context, a *cli.App, cfg clientv3.Config, m *health.Member) bool {
	return slices.ContainsFunc(m.ClientURLs, func(url string) bool {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/health?exclude=NOSPACE&exclude=CORRUPT", nil)
		if err != nil {
			return false
		}
		transport := &http.Transport{TLSClientConfig: a.Only(cfg, url).TLS, DisableKeepAlives: true}
		response, err := (&http.Client{Transport: transport, Timeout: cli.ProbeTimeout}).Do(request)
		if err != nil {
			return false
		}
		defer response.Body.Close()
		var reply struct{ Reason string }
		return json.NewDecoder(response.Body).Decode(&reply) == nil && reply.Reason == "RAFT NO LEADER"
	})
}

// explainCutOff corrects the advice to start a member that is running.
func explainCutOff(ctx context.Context, a *cli.App, cfg clientv3.Config, report *health.Cluster, findings []finding) {
	var requests sync.WaitGroup
	defer requests.Wait()
	for i, f := range findings {
		down := slices.IndexFunc(report.Members, func(m health.Member) bool { return report.SaysDown(f.ID, f.Title, m.ID) })
		requests.Go(func() {
			if down >= 0 && isLeaderless(ctx, a, cfg, &report.Members[down]) {
				findings[i].Text = "It is running, but is cut off from other members. Check the network and the firewalls " +
					"between their peer ports, and its log."
			}
		})
	}
}
