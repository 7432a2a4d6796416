package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/client/cluster"
	"github.com/kvorum/kvorum/internal/rules/health"
)

// A discrepancy is a difference between a report and what this client finds at the client URLs of a member.
type discrepancy struct {
	cutOff bool // it is reported as down, but runs without a leader; otherwise it does not respond to this client
	advice string
	since  time.Time // when it last responded if cutOff, or else when it started; changes with each restart
}

// recheckDelay exceeds the second for which a member reuses what it knows of the others.
const recheckDelay = 1500 * time.Millisecond

// askAndContact requests a report, and compares it with what this client finds at each member. A member that is
// starting or stopping differs from the report for a moment, so a discrepancy keeps its advice only if it is found twice.
func askAndContact(ctx context.Context, a *cli.App, cfg clientv3.Config) (report, map[health.ID]discrepancy, error) {
	r, err := askCluster(ctx, a, cfg)
	before := contact(ctx, a, cfg, &r.Cluster)
	if len(before) == 0 || !pause.For(ctx, recheckDelay) {
		return r, before, err
	}
	firstTime := r.Time.Time
	r, err = askCluster(ctx, a, cfg)
	found := contact(ctx, a, cfg, &r.Cluster)
	for id, d := range found {
		first, ok := before[id]
		// The reports may come from two members, whose times of the last response differ.
		sameOutage := first.since.Equal(d.since) || (d.cutOff && d.since.Before(firstTime))
		if !ok || first.cutOff != d.cutOff || !sameOutage {
			d.advice = health.SettlingAdvice
			found[id] = d
		}
	}
	return r, found, err
}

const cutOffAdvice = "It is running, but is cut off from other members. Check the network and the firewalls between " +
	"their peer ports, and its log."

// contact returns the discrepancies of all members.
func contact(ctx context.Context, a *cli.App, cfg clientv3.Config, c *health.Cluster) map[health.ID]discrepancy {
	var requests sync.WaitGroup
	all := make([]discrepancy, len(c.Members))
	for i, m := range c.Members {
		requests.Go(func() {
			switch {
			case m.Answers && !c.AwaitsDNS(&m, m.ClientURLs):
				all[i] = discrepancy{advice: whyUnreachable(ctx, a, cfg, &m), since: m.Started.Time}
			case !m.Answers && isLeaderless(ctx, a, cfg, &m):
				all[i] = discrepancy{cutOff: true, advice: cutOffAdvice, since: m.LastAnswer.Time}
			}
		})
	}
	requests.Wait()
	found := map[health.ID]discrepancy{}
	for i, d := range all {
		if d.advice != "" {
			found[c.Members[i].ID] = d
		}
	}
	return found
}

// isLeaderless reports whether a member responds to this client, and knows no leader.
func isLeaderless(ctx context.Context, a *cli.App, cfg clientv3.Config, m *health.Member) bool {
	return slices.ContainsFunc(m.ClientURLs, func(url string) bool {
		ctx, cancel := context.WithTimeout(ctx, cli.ProbeTimeout)
		defer cancel()
		h, _ := cli.ReadHealth(ctx, url, a.Only(cfg, url).TLS, false) // zero if it does not respond
		return h.Leaderless()
	})
}

// whyUnreachable returns advice if a member responds at none of its client URLs, or "". A rejected TLS handshake counts
// as a response, since this client may lack the certificates for those URLs.
func whyUnreachable(ctx context.Context, a *cli.App, cfg clientv3.Config, m *health.Member) (advice string) {
	urls := strings.Join(m.ClientURLs, ", ")
	for _, url := range m.ClientURLs {
		network, address, _ := cluster.Target(url)
		conn, err := (&net.Dialer{Timeout: a.DialTimeout}).DialContext(ctx, network, address)
		if err != nil {
			advice = fmt.Sprintf("It advertises %s to clients (%v). Check the firewall, or correct its --advertise-client-urls.", urls, cli.Reason(err))
			continue
		}
		conn.Close()

		// The kernel accepts connections for a frozen process too.
		limited, cancel := context.WithTimeout(ctx, max(a.DialTimeout, cli.ProbeTimeout))
		_, err = cli.ReadHealth(limited, url, a.Only(cfg, url).TLS, true)
		silent := err != nil && limited.Err() != nil
		cancel()
		if !silent {
			return ""
		}
		advice = fmt.Sprintf("It accepts connections at %s, but does not respond. Check its load and its log.", urls)
	}
	return advice
}

// addDiscrepancies corrects the findings of a report.
func (d *diagnosis) addDiscrepancies(c *health.Cluster, found map[health.ID]discrepancy) {
	for _, m := range c.Members {
		switch one, name := found[m.ID], cmp.Or(m.Name, m.ID.String()); {
		case one.cutOff:
			for i, f := range d.Findings {
				if c.SaysDown(f.ID, f.Title, m.ID) {
					d.Findings[i].Text = one.advice
				}
			}
		case one.advice != "":
			d.Findings = append(d.Findings, finding{
				ID: "member-unreachable", Level: health.Soon, Title: name + " works, but clients cannot reach it from here",
				Text: one.advice, Commands: []string{},
			})
		}
	}
}
