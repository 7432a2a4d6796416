package etcdimport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/kvorum/kvorum/internal/base/datadir"
	"github.com/kvorum/kvorum/internal/rules/takeover"
	"github.com/kvorum/kvorum/server/bootstrap"
)

// Phases of a swap, as the log and the health checks name them.
const (
	phaseForwarding = "forwarding clients to etcd until most voters are swapped"
	phaseWaiting    = "waiting until most voters are swapped: too few etcd members run for a quorum"
	phaseTakingOver = "taking over from etcd"
)

// swap is a member of a cluster between the start of kvorum and the takeover. Package takeover makes its decisions.
type swap struct {
	*conversion

	// Written by run, and read by the HTTP handlers.
	report atomic.Pointer[takeover.Report] // what is durable
	phase  atomic.Value                    // a string
}

// swap returns when it has staged the files with which the member continues: its own converted log if it takes
// over, or none of its data if another member has.
func (c *conversion) swap(ctx context.Context) error {
	log := c.source.log
	own := takeover.Report{
		Member: log.Member, Term: log.LastTerm(), Index: log.Last(), Voters: c.source.members.voters,
		Abstains: c.source.lostEntries() && !c.source.isOnlyVoter(),
	}
	var err error
	if own.Fenced, own.Supports, err = c.files.Fenced(); err != nil {
		return err
	}
	s := &swap{conversion: c}
	s.report.Store(&own)
	s.phase.Store("")

	peers := http.Handler(http.HandlerFunc(s.servePeer))
	if c.Settings.ForceNewCluster { // the others must not count on a member that leaves them
		peers = new(bootstrap.Handler)
	}
	dial, stop, err := c.Listen(peers, http.HandlerFunc(s.serveHealth))
	if err != nil {
		return err
	}
	defer stop()
	if c.Settings.ForceNewCluster {
		return c.stageAlone(ctx, dial)
	}
	return s.run(ctx, dial)
}

// run takes a step whenever a member has responded or failed to.
func (s *swap) run(ctx context.Context, dial DialFunc) error {
	clients := &clientPorts{urls: s.Settings.ListenClientURLs, log: s.Logger}
	defer clients.close()
	if err := clients.hold(); err != nil {
		return err
	}
	others := newSurvey(ctx, dial, s.source.log.Cluster, s.source.log.Member)
	defer others.close()
	others.add(s.source.members.list())
	for _, seed := range s.Settings.InitialCluster { // the log of a new member may be empty
		if seed.Name != s.Settings.Name {
			others.add([]etcdMember{{PeerURLs: seed.PeerURLs}})
		}
	}

	for {
		if r, found := others.running(); found {
			return s.join(r)
		}
		own := *s.report.Load()
		action, candidate := takeover.Decide(own, others.reports())
		if err := s.enterPhase(ctx, clients, others, candidate); err != nil {
			return err
		}
		switch action {
		case takeover.Wait:
			if err := others.next(); err != nil {
				return err
			}
			continue
		case takeover.TakeOver:
			return s.stage(ctx, s.source.members.list()) // staged already, unless the process has restarted
		case takeover.Stand:
			// The fence is irreversible. So the data must first prove to be convertible, and the others must still
			// be there afterwards.
			if !s.staged {
				if err := s.stage(ctx, s.source.members.list()); err != nil {
					return err
				}
				others.forget()
				continue
			}
		case takeover.Support:
			own.Supports = candidate
		}
		if err := s.files.Fence(own.Supports); err != nil {
			return err
		}
		own.Fenced = true
		s.report.Store(&own)
		s.Logger.Info("etcd can no longer start on this member", "voted-for", hex(candidate))
	}
}

// enterPhase forwards clients or makes them wait, and logs a new phase.
func (s *swap) enterPhase(ctx context.Context, clients *clientPorts, others *survey, candidate uint64) (err error) {
	phase := phaseWaiting
	switch voters := others.etcdQuorum(); {
	case len(voters) > 0:
		phase, err = phaseForwarding, clients.forward(ctx, voters)
	case candidate != 0 || s.report.Load().Supports != 0:
		phase, err = phaseTakingOver, clients.hold()
	case !others.complete():
		return nil // too early to tell
	default:
		err = clients.hold()
	}
	others.hurried.Store(phase == phaseTakingOver)
	if err != nil || s.phase.Swap(phase) == phase {
		return err
	}
	s.Logger.Info(phase, "swapped-members", 1+len(others.reports()), "members", len(s.source.members.all))
	if phase == phaseForwarding {
		s.Ready()
	}
	return nil
}

// join stages a member without data for the cluster that has taken over.
func (s *swap) join(r response) error {
	own := s.source.log.Member
	if !slices.Contains(strings.Split(r.awaited, ","), hex(own)) {
		return fmt.Errorf("kvorum already runs cluster %x at %s, but does not wait for member %x, which was removed, "+
			"has run since, or has other data. To join that cluster, move the subdirectory %q away, run `%s`, and "+
			"start the server as before", s.source.log.Cluster, r.from, own, datadir.Member,
			bootstrap.RejoinCommand(s.Settings.DataDir, []string{r.from}))
	}
	s.Logger.Info("joining the members that have taken over from etcd", "peer-url", r.from)
	return s.stageEmpty(r.members)
}

// servePeer answers the other swapped members. A joining etcd member gets no list, which may be out of date: it
// would ignore the status code and use that list, instead of asking the next member.
func (s *swap) servePeer(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != membersPath || r.UserAgent() != surveyAgent {
		http.Error(w, "this member is replacing etcd", http.StatusServiceUnavailable)
		return
	}
	report, reportErr := json.Marshal(s.report.Load())
	members, membersErr := json.Marshal(s.source.members.list())
	if err := errors.Join(reportErr, membersErr); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set(clusterHeader, hex(s.source.log.Cluster))
	w.Header().Set(takeover.ReportHeader, string(report))
	w.WriteHeader(http.StatusServiceUnavailable)
	_, _ = w.Write(members) // fails only if the client is gone
}

// serveHealth answers probes on the metrics ports. The member is ready while it forwards its clients.
func (s *swap) serveHealth(w http.ResponseWriter, r *http.Request) {
	phase := s.phase.Load().(string)
	liveness := r.URL.Path == "/livez" || r.URL.Path == "/health" && r.URL.Query().Get("serializable") == "true"
	healthy := liveness || phase == phaseForwarding
	if r.URL.Path != "/health" && r.URL.Path != "/livez" && r.URL.Path != "/readyz" || !healthy {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	if r.URL.Path == "/health" {
		fmt.Fprintf(w, `{"health":"%t","reason":%q}`, healthy, phase)
	} else {
		fmt.Fprintln(w, phase)
	}
}
