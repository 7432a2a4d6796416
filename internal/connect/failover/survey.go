package failover

import (
	"context"
	"encoding/binary"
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

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A pool uses one lineage (F4). Each request names it, and a member of another one rejects the request. So there is no time
// between the start of a foreign server and its detection in which it could execute a write.
//
// A survey determines the lineage. It runs whenever a member reports another one or rejects a request, since the cluster may
// have been restored. With several endpoints, it asks each of them, lineage.Choose decides, and the first request waits for
// that. With one endpoint, the pool begins with the first lineage that it sees, and a survey searches for it on new connections
// (search.go). In both cases, a cluster that confirms a quorum keeps the pool (quorum.go).
//
// A proxy neither reports a lineage nor rejects requests. Its position reveals a part of its cluster's history ID, the
// fingerprint. If that shows another cluster, the endpoint is an outsider, and the pool itself rejects the requests for it.

var errForeign = statusOf(extension.ForeignCluster)

// ownCluster is the result of the surveys.
type ownCluster struct {
	lineage  lineage.Choice
	expected metadata.MD // what a request sends; nil without a lineage
	conflict error       // the endpoints disagree, and the pool has no lineage

	surveyed time.Time     // when the last survey ended
	running  chan struct{} // closed when the current survey ends; nil if there is none
}

func (o *ownCluster) differs(id lineage.ID) bool { return o.lineage.ID.Differs(id) }

func (o *ownCluster) adopt(l lineage.Choice) {
	o.lineage, o.expected = l, nil
	if !l.ID.IsZero() {
		o.expected = metadata.Pairs(extension.ClusterHeader, l.ID.String())
	}
}

// commandTime is how long most commands run. Up to that age, a pool with one endpoint sends no request only to learn the lineage,
// and a command does not wait for a cutover.
const commandTime = time.Second

// awaitCluster precedes a request. It returns an error for a write while the endpoints disagree. Reads continue, because
// the commands that diagnose the disagreement need them. conn is nil for HTTP.
func (p *Pool) awaitCluster(ctx context.Context, conn *grpc.ClientConn, write bool) error {
	p.mu.Lock()
	if own := &p.mu.own; len(p.mu.endpoints) == 1 && own.expected == nil && own.surveyed.IsZero() && time.Since(p.created) > commandTime {
		p.startSurveyLocked() // a client whose requests are all quick reads or HTTP requests sends no probes
	}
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

// accepts reports whether the pool may use a member that has responded to a health check.
func (p *Pool) accepts(ctx context.Context, e *Endpoint, r reply) bool {
	p.mu.Lock()
	if len(p.mu.endpoints) == 1 && p.mu.own.expected == nil {
		p.mu.own.adopt(lineage.Choice{Lineage: r.Lineage})
	}
	own := p.mu.own
	p.mu.Unlock()
	if r.isOtherThan(own.lineage.ID) {
		own = p.survey(ctx)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.mu.endpoints) == 1 {
		return !r.isOtherThan(own.lineage.ID)
	}
	if r.fingerprint != 0 { // a survey ends once a majority agrees, so it may lack this reply
		e.reply = r
		p.markOutsidersLocked()
		p.ratifyLocked()
	}
	return !own.differs(r.ID) && e.outsider == 0
}

// ratifyLocked makes a provisional lineage final once enough endpoints have reported it. While they agree, no survey does that.
func (p *Pool) ratifyLocked() {
	own := &p.mu.own
	if !own.lineage.Provisional {
		return
	}
	var reported []reply
	for _, e := range p.mu.endpoints {
		reported = append(reported, e.reply)
	}
	votes, configured := votesLocked(p.mu.endpoints, reported)
	if next := lineage.Choose(own.lineage, votes, configured); next.ID == own.lineage.ID {
		own.lineage = next
	}
}

// rejectedAsForeign handles the rejection of a call by a member of another lineage, after a number of earlier attempts. It
// reports whether the same endpoint may accept the next one: the pool may have changed its lineage since the call was sent,
// and an only endpoint may lead to other members.
func (p *Pool) rejectedAsForeign(ctx context.Context, c *call, attempts int) (again bool) {
	own := p.survey(ctx)
	p.mu.Lock()
	again = own.lineage.ID != c.expected || (len(p.mu.endpoints) == 1 && attempts < movesMin)
	isLastResort := false
	if !again && c.endpoint != nil {
		isLastResort, c.endpoint.failed = c.endpoint.failed, true
	}
	p.mu.Unlock()
	if isLastResort {
		holdRejected(ctx)
	}
	return again
}

// holdRejected delays the failure of a call for which only foreign members are available. The pool's own cluster would hold the
// call during an outage. If it failed at once, etcd's client library would repeat it up to a hundred times a second.
func holdRejected(ctx context.Context) { pause.For(ctx, pause.BackoffMax) }

// startSurveyLocked starts a survey, unless one is running or recent.
func (p *Pool) startSurveyLocked() {
	own, conn, endpoints := &p.mu.own, p.mu.conn, p.mu.endpoints
	if own.running != nil || conn == nil || time.Since(own.surveyed) < probeInterval+p.timingLocked().slack {
		return
	}
	own.running = make(chan struct{})
	former := own.lineage
	p.running.Go(func() {
		var result ownCluster
		if len(endpoints) == 1 {
			result.adopt(lineage.Choice{Lineage: p.search(conn, endpoints[0], former.Lineage)})
		} else {
			reported := p.collect(conn, endpoints)
			p.confirmQuorums(conn, endpoints, former, reported)
			result = p.conclude(endpoints, reported)
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		close(own.running)
		*own = result
		p.markOutsidersLocked()
		if len(endpoints) != 1 || !former.ID.IsZero() || result.expected == nil { // merely learning a lineage delays no search
			own.surveyed = time.Now()
		}
	})
}

// survey returns the result of a survey that is running or recent, or else of a new one.
func (p *Pool) survey(ctx context.Context) ownCluster {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.startSurveyLocked()
	if running := p.mu.own.running; running != nil {
		isFirst := p.mu.own.surveyed.IsZero()
		p.mu.Unlock()
		limit := verifyTimeOf(ctx)
		if isFirst && isBackground(ctx) {
			limit = probeTimeout // until a member has reported its interval, nothing else would restrain the call
		}
		select {
		case <-running:
		case <-time.After(limit):
		case <-ctx.Done():
		}
		p.mu.Lock()
	}
	return p.mu.own
}

// A reply is what the response to a health check says about the member's cluster.
type reply struct {
	lineage.Lineage        // zero if it has reported none
	fingerprint     uint64 // 0 if it has reported neither a lineage nor a position
	superseded      bool   // its cluster asks clients not to use it
	unsupported     bool   // it cannot report anything, like etcd
	hasQuorum       bool   // it has confirmed a quorum in this survey
}

func (r reply) isMissing() bool { return r.fingerprint == 0 && !r.unsupported }

func (r reply) belongsTo(id lineage.ID) bool { return r.fingerprint == fingerprintOf(id) }

// fingerprintOf returns the part of a history ID that a position reveals. The history in a position is the first eight
// bytes, which are inverted while authentication is enabled.
func fingerprintOf(id lineage.ID) uint64 { return uninverted(binary.BigEndian.Uint64(id[:])) }

func uninverted(lineageID uint64) uint64 { return min(lineageID, ^lineageID) }

func replyOf(trailer metadata.MD) (r reply, position requestid.Position) {
	if texts := trailer[extension.PositionHeader]; len(texts) > 0 {
		position = requestid.ParsePosition(texts[0])
	}
	values := trailer[extension.LineageTrailer]
	if len(values) == 0 {
		return reply{fingerprint: uninverted(position.History), unsupported: position.History == 0}, position
	}
	r.Lineage, _ = lineage.Parse([]byte(values[0])) // a damaged one is unknown
	r.fingerprint = fingerprintOf(r.ID)
	return r, position
}

// isOtherThan reports whether a reply shows a lineage other than id. A fingerprint alone cannot become a pool's first lineage.
func (r reply) isOtherThan(id lineage.ID) bool {
	return r.fingerprint != 0 && r.fingerprint != fingerprintOf(id) && !(r.ID.IsZero() && id.IsZero())
}

// ask returns the reply of one member. Unlike a probe, it requires no leader: a cluster must not lose its votes during an election.
func (p *Pool) ask(ctx context.Context, conn grpc.ClientConnInterface, to pin) (_ reply, responded bool) {
	var trailer metadata.MD
	ctx = metadata.AppendToOutgoingContext(context.WithValue(ctx, pinKey{}, to), extension.UrgentHeader, "true")
	response, err := healthpb.NewHealthClient(conn).Check(ctx, new(healthpb.HealthCheckRequest), grpc.Trailer(&trailer))
	if err != nil && status.Code(err) != codes.Unimplemented {
		return reply{}, false
	}
	p.budget.Observe(heartbeatpb.OfferOf(trailer))
	r, _ := replyOf(trailer)
	r.superseded = response.GetStatus() == healthpb.HealthCheckResponse_NOT_SERVING
	return r, true
}

// collect returns the reply of each endpoint, which is zero if it has not responded in time.
func (p *Pool) collect(conn grpc.ClientConnInterface, endpoints []*Endpoint) []reply {
	ctx, cancel := context.WithTimeout(p.ctx, probeTimeout)
	defer cancel()
	var (
		checks   sync.WaitGroup
		mu       sync.Mutex
		reported = make([]reply, len(endpoints))
		counts   = map[uint64]int{}
	)
	for i, e := range endpoints {
		checks.Go(func() {
			r, responded := p.ask(ctx, conn, pin{endpoint: e})
			if !responded {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			reported[i] = r
			if !r.superseded {
				counts[r.fingerprint]++
			}
			switch {
			case r.unsupported || 2*counts[r.fingerprint] > len(endpoints):
				cancel()
			case r.ID.IsZero(): // a proxy, so the others probably have no lineage to report either
				time.AfterFunc(probeDelay, cancel)
			default:
				time.AfterFunc(overdueBase, cancel) // the others may be frozen
			}
		})
	}
	checks.Wait()
	return reported
}

// votesLocked returns the arguments of lineage.Choose for the replies of endpoints. The caller holds the pool's lock.
func votesLocked(endpoints []*Endpoint, reported []reply) (votes []lineage.Vote, configured int) {
	for i, e := range endpoints {
		if !e.discovered {
			configured++
		}
		if r := reported[i]; !r.ID.IsZero() {
			votes = append(votes, lineage.Vote{Lineage: r.Lineage, Discovered: e.discovered, Superseded: r.superseded, HasQuorum: r.hasQuorum})
		}
	}
	return votes, configured
}

// conclude returns the result of a survey of several endpoints.
func (p *Pool) conclude(endpoints []*Endpoint, reported []reply) (own ownCluster) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var names []string
	for i, e := range endpoints {
		if e.reply = reported[i]; !e.reply.ID.IsZero() {
			names = append(names, fmt.Sprintf("%s has the history ID %s", e.Address, e.reply.ID))
		}
	}
	votes, configured := votesLocked(endpoints, reported)
	own.adopt(lineage.Choose(p.mu.own.lineage, votes, configured))
	if own.expected == nil && slices.ContainsFunc(votes, func(v lineage.Vote) bool { return !v.Superseded }) {
		slices.Sort(names)
		own.conflict = status.Errorf(codes.FailedPrecondition, "kvorum: the endpoints belong to different clusters, and none "+
			"has a majority: %s; list only the members of one cluster", strings.Join(names, ", "))
	}
	return own
}

// markOutsidersLocked finds the endpoints that are proxies of another cluster.
//
// A proxy does not tell whether its cluster descends from the pool's lineage, as after a restore. So it becomes an
// outsider only while more endpoints report that lineage. It remains one when those are silent, unless most endpoints join it.
func (p *Pool) markOutsidersLocked() {
	own, support := p.mu.own.lineage.ID, map[uint64]int{}
	for _, e := range p.mu.endpoints {
		if !e.reply.superseded {
			support[e.reply.fingerprint]++
		}
	}
	for _, e := range p.mu.endpoints {
		r := e.reply
		isOutvoted := support[r.fingerprint] < support[fingerprintOf(own)] || e.outsider == r.fingerprint
		switch {
		case r.ID.IsZero() && r.isOtherThan(own) && isOutvoted && 2*support[r.fingerprint] <= len(p.mu.endpoints):
			e.outsider, e.failed = r.fingerprint, true
		case r.fingerprint != 0, r.unsupported, len(p.mu.endpoints) == 1: // if it is silent, the last result stands
			e.outsider = 0
		}
	}
}
