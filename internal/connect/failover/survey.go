package failover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/format/owncluster"
	"github.com/kvorum/kvorum/internal/rules/lineage"
	"github.com/kvorum/kvorum/rpc"
)

// A pool with several endpoints uses one lineage (F4). A survey asks all endpoints for theirs, and lineage.Choose decides.
// Each request then names that lineage, and a member of another one rejects it. So there is no time between the start of a
// foreign server and its detection in which it could execute a write.
//
// A survey runs before the first request, and whenever a member reports another lineage or rejects a request, since the
// cluster may have been restored. A pool with one endpoint has nothing to compare, and uses whatever responds there.

var errForeign = statusOf(owncluster.Foreign)

// ownCluster is the result of the surveys.
type ownCluster struct {
	lineage  lineage.Lineage
	expected metadata.MD // what a request sends; nil without a lineage
	conflict error       // the endpoints disagree, and the pool has no lineage

	surveyed time.Time     // when the last survey ended
	running  chan struct{} // closed when the current survey ends; nil if there is none
}

func (o *ownCluster) differs(id lineage.ID) bool { return o.lineage.ID.Differs(id) }

// awaitCluster precedes a request. It returns an error for a write while the endpoints disagree. Reads continue, because
// the commands that diagnose the disagreement need them. conn is nil for HTTP.
func (p *Pool) awaitCluster(ctx context.Context, conn *grpc.ClientConn, write bool) error {
	p.mu.Lock()
	isSettled := len(p.mu.endpoints) < 2 || (!p.mu.own.surveyed.IsZero() && p.mu.own.conflict == nil)
	isSide := conn != nil && grpc.ClientConnInterface(conn) != p.mu.conn
	p.mu.Unlock()
	if isSettled || isSide || ctx.Value(pinKey{}) != nil {
		return nil
	}
	if own := p.survey(ctx); write {
		return own.conflict
	}
	return nil
}

// AdmitWrite returns an error while the endpoints disagree. It is for HTTP writes that may be repeated, which Send cannot
// distinguish from reads.
func (p *Pool) AdmitWrite(ctx context.Context) error { return p.awaitCluster(ctx, nil, true) }

// accepts reports whether the pool may use a member that has reported a lineage.
func (p *Pool) accepts(ctx context.Context, id lineage.ID) bool {
	p.mu.Lock()
	own := p.mu.own
	p.mu.Unlock()
	if !id.IsZero() && id != own.lineage.ID {
		own = p.survey(ctx)
	}
	return !own.differs(id)
}

// rejectedAsForeign handles the rejection of a call by a member of another lineage. It reports whether the pool has changed
// its lineage since the call was sent, so that the same endpoint may accept it now.
func (p *Pool) rejectedAsForeign(ctx context.Context, c *call) (changed bool) {
	own := p.survey(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	changed = own.lineage.ID != c.expected
	if !changed && c.endpoint != nil {
		c.endpoint.failed = true
	}
	return changed
}

// survey returns the result of a survey that is running or recent, or else of a new one.
func (p *Pool) survey(ctx context.Context) ownCluster {
	p.mu.Lock()
	defer p.mu.Unlock()
	own, conn, endpoints := &p.mu.own, p.mu.conn, p.mu.endpoints
	hasChoice := len(endpoints) > 1 || own.expected != nil
	if own.running == nil && conn != nil && hasChoice && time.Since(own.surveyed) >= probeInterval+p.timingLocked().reuse {
		own.running = make(chan struct{})
		p.running.Go(func() { p.conclude(endpoints, p.collect(conn, endpoints)) })
	}
	if running := own.running; running != nil {
		p.mu.Unlock()
		select {
		case <-running:
		case <-time.After(verifyTimeOf(ctx)):
		case <-ctx.Done():
		}
		p.mu.Lock()
	}
	return *own
}

// A reply is the response of one endpoint to a survey.
type reply struct {
	lineage.Lineage      // zero if it has reported none in time
	superseded      bool // its cluster asks clients not to use it
}

// collect returns the reply of each endpoint.
func (p *Pool) collect(conn grpc.ClientConnInterface, endpoints []*Endpoint) []reply {
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(p.ctx, rpc.Urgent, "true"), probeTimeout)
	defer cancel()
	var (
		checks   sync.WaitGroup
		mu       sync.Mutex
		reported = make([]reply, len(endpoints))
		counts   = map[lineage.ID]int{}
	)
	for i, e := range endpoints {
		checks.Go(func() {
			// Unlike a probe, this requires no leader: a cluster must not lose its votes during an election.
			var trailer metadata.MD
			r, err := healthpb.NewHealthClient(conn).Check(Pin(ctx, e), new(healthpb.HealthCheckRequest), grpc.Trailer(&trailer))
			if err != nil && status.Code(err) != codes.Unimplemented {
				return
			}
			p.budget.Observe(clientsOf(trailer))
			mu.Lock()
			defer mu.Unlock()
			reported[i] = reply{lineageOf(trailer), r.GetStatus() == healthpb.HealthCheckResponse_NOT_SERVING}
			if !reported[i].superseded {
				counts[reported[i].ID]++
			}
			isUnsupported := len(trailer[owncluster.Trailer]) == 0
			if isUnsupported || 2*counts[reported[i].ID] > len(endpoints) {
				cancel()
			} else {
				time.AfterFunc(overdueBase, cancel) // the others may be frozen
			}
		})
	}
	checks.Wait()
	return reported
}

// conclude ends a survey.
func (p *Pool) conclude(endpoints []*Endpoint, reported []reply) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var votes []lineage.Vote
	var names []string
	configured := 0
	for i, e := range endpoints {
		if !e.discovered {
			configured++
		}
		if l := reported[i]; !l.ID.IsZero() {
			votes = append(votes, lineage.Vote{Lineage: l.Lineage, Discovered: e.discovered, Superseded: l.superseded})
			names = append(names, fmt.Sprintf("%s has the history ID %s", e.Address, l.ID))
		}
	}
	close(p.mu.own.running)
	own := ownCluster{lineage: lineage.Choose(p.mu.own.lineage, votes, configured), surveyed: time.Now()}
	if id := own.lineage.ID; !id.IsZero() {
		own.expected = metadata.Pairs(owncluster.Header, id.String())
	} else if slices.ContainsFunc(votes, func(v lineage.Vote) bool { return !v.Superseded }) {
		slices.Sort(names)
		own.conflict = status.Errorf(codes.FailedPrecondition, "kvorum: the endpoints belong to different clusters, and none "+
			"has a majority: %s; list only the members of one cluster", strings.Join(names, ", "))
	}
	p.mu.own = own
}

// lineageOf returns the lineage in the trailer of a health check, or zero.
func lineageOf(trailer metadata.MD) (l lineage.Lineage) {
	if values := trailer[owncluster.Trailer]; len(values) > 0 {
		l, _ = lineage.Parse([]byte(values[0])) // a damaged one is unknown
	}
	return l
}
