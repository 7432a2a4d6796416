package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"net/http/httptrace"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A discrepancy is a difference between a report and what this client finds at the client URLs of a member.
type discrepancy struct {
	runs   bool      // it is reported as down, but responds to this client; otherwise it is the reverse
	advice string    // empty if this client has nothing to add to the report
	since  time.Time // when it last responded if runs, or else when it started; changes with each restart
	url    string    // where it responds that it has no leader, if it does
}

// recheckDelay exceeds the second for which a member reuses what it knows of the others.
const recheckDelay = 1500 * time.Millisecond

// askAndContact requests a report, and compares it with what this client finds at each member. A member that is
// starting or stopping differs from the report for a moment, so a discrepancy keeps its advice only if it is found twice.
func askAndContact(ctx context.Context, a *cli.App, cfg clientv3.Config) (report, map[health.ID]discrepancy, error) {
	r, err := askCluster(ctx, a, cfg)
	before := contact(ctx, a, cfg, &r.Cluster)
	if err != nil || len(before) == 0 || !pause.For(ctx, recheckDelay) {
		return r, before, err
	}
	second, err := askCluster(ctx, a, cfg)
	if err != nil { // The reporting member may have stopped. Keep its report, with the discrepancies unconfirmed.
		for id, d := range before {
			d.advice = health.SettlingAdvice
			before[id] = d
		}
		return r, before, nil
	}
	found := contact(ctx, a, cfg, &second.Cluster)
	for id, d := range found {
		first, ok := before[id]
		// The reports may come from two members, whose times of the last response differ.
		sameOutage := first.since.Equal(d.since) || (d.runs && d.since.Before(r.Time.Time))
		if !ok || first.runs != d.runs || !sameOutage {
			d.advice = health.SettlingAdvice
		} else if d.url != "" {
			if own := reportOfLostData(ctx, a, a.Only(cfg, d.url), id); own != nil {
				second.AddFindingsOf(own)
				d.advice = ""
			}
		}
		found[id] = d
	}
	return second, found, nil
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
			case !m.Answers:
				all[i] = contactAbsent(ctx, a, cfg, &m)
			}
		})
	}
	requests.Wait()
	found := map[health.ID]discrepancy{}
	for i, d := range all {
		if d.runs || d.advice != "" {
			found[c.Members[i].ID] = d
		}
	}
	return found
}

// contactAbsent returns the discrepancy of a member that is reported as down, or zero if it does not respond here either.
func contactAbsent(ctx context.Context, a *cli.App, cfg clientv3.Config, m *health.Member) discrepancy {
	for _, url := range m.ClientURLs {
		limited, cancel := context.WithTimeout(ctx, cli.ProbeTimeout)
		h, _ := cli.ReadHealth(limited, url, a.Only(cfg, url).TLS, false) // zero if it does not respond
		cancel()
		switch {
		case h.Leaderless():
			return discrepancy{runs: true, advice: cutOffAdvice, since: m.LastAnswer.Time, url: url}
		case h != cli.Health{}:
			return discrepancy{runs: true, since: m.LastAnswer.Time}
		}
	}
	return discrepancy{}
}

// reportOfLostData returns the report of a member if it shows that the member has lost its data directory, or else nil.
// To the other members, such a member appears to be cut off.
func reportOfLostData(ctx context.Context, a *cli.App, cfg clientv3.Config, id health.ID) *health.Cluster {
	ctx, cancel := context.WithTimeout(ctx, 2*cli.ProbeTimeout) // a login at a member that is cut off does not return
	defer cancel()
	r, err := getReport(ctx, a, cfg)
	lost := func(m health.Member) bool { return m.ID == id && m.Machine != nil && m.Machine.DataLost }
	if err != nil || !slices.ContainsFunc(r.Members, lost) {
		return nil
	}
	return &r.Cluster
}

// whyUnreachable returns advice if a member responds at none of its client URLs, or "". A rejected TLS handshake counts
// as a response, since this client may lack the certificates for those URLs.
func whyUnreachable(ctx context.Context, a *cli.App, cfg clientv3.Config, m *health.Member) (advice string) {
	urls := strings.Join(m.ClientURLs, ", ")
	for _, url := range m.ClientURLs {
		var connected atomic.Bool
		trace := &httptrace.ClientTrace{ConnectDone: func(_, _ string, err error) {
			if err == nil {
				connected.Store(true)
			}
		}}
		limited, cancel := context.WithTimeout(httptrace.WithClientTrace(ctx, trace), max(a.DialTimeout, cli.ProbeTimeout))
		_, err := cli.ReadHealth(limited, url, a.Only(cfg, url).TLS, true)
		silent := err != nil && limited.Err() != nil
		cancel()
		if silent {
			err = os.ErrDeadlineExceeded // "i/o timeout" is clearer than the context's error
		}
		switch {
		case !connected.Load() && m.LoopbackOnly:
			advice = m.LoopbackAdvice()
		case !connected.Load():
			advice = fmt.Sprintf("It advertises %s to clients (%v). Check the firewall, or correct its --advertise-client-urls.", urls, cli.Reason(err))
		case silent: // The kernel accepts connections for a frozen process too.
			advice = fmt.Sprintf("It accepts connections at %s, but does not respond. Check its load and its log.", urls)
		default:
			return ""
		}
	}
	return advice
}

// addDiscrepancies corrects the findings of a report.
func (d *diagnosis) addDiscrepancies(c *health.Cluster, found map[health.ID]discrepancy) {
	for _, m := range c.Members {
		switch one, name := found[m.ID], cmp.Or(m.Name, m.ID.String()); {
		case c.SaysMoved(): // the recorded client URLs are outdated too
		case one.runs:
			for i, f := range d.Findings {
				if c.SaysDown(f.ID, f.Title, m.ID) {
					d.Findings[i].Text = cmp.Or(one.advice, f.Text)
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
