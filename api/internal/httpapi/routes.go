// Package httpapi serves kvorum's own HTTP API under /api/v1, which docs/api.md describes. The
// console uses it, and so may scripts.
//
//	routes.go   routes, and what all requests have in common
//	query.go    parameters
//	keys.go     lists of keys, and searches
//	changes.go  versions of keys, differences, and when they were made
//	json.go     answers and errors
//	session.go  logins of browsers
//	cluster.go  GET cluster
//	facts.go    what this server adds to the facts of its member, and those of the others
//	samples.go  traffic and latencies of the last minutes
//	slow.go     the slowest writes
//	top.go      usage by client and prefix
//	census.go   what each prefix stores
//	backups.go  backups
//	document.go documents with keys, and the syntax of values
//	plan.go     transactions that change folders
//	export.go   folders as documents
//	source.go   the keys that plans and exports read
//
// A request is admitted, checked and recorded like the request of etcd's API that reads or
// changes the same: see gate.Calls.
package httpapi

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/api/internal/gate"
	"github.com/kvorum/kvorum/api/internal/usage"
	"github.com/kvorum/kvorum/internal/backend"
	"github.com/kvorum/kvorum/internal/base/host"
	"github.com/kvorum/kvorum/internal/format/followpb"
	"github.com/kvorum/kvorum/internal/rules/health"
	"github.com/kvorum/kvorum/latency"
	"github.com/kvorum/kvorum/state"
)

// Prefix is the path below which the API is served.
const Prefix = "/api/v1/"

// Backend is the member behind the API.
type Backend interface {
	gate.Backend

	// Traffic returns statistics of the messages between members.
	Traffic() backend.Traffic

	// RareChanges returns the last changes that are probably made by people, the newest first.
	RareChanges() []backend.RareChange

	// AutopilotPlans returns what the leader is going to do by itself, if this member leads.
	AutopilotPlans() []backend.Plan

	// BriefFacts returns what the member knows of itself. It does not block.
	BriefFacts() health.Facts

	// Facts adds what the function of Describe knows.
	Facts() health.Facts
	Describe(add func(*health.Facts))

	// FactsOf asks another member for its facts.
	FactsOf(ctx context.Context, id state.MemberID) (health.Facts, error)

	// Call calls a method of another member.
	Call(ctx context.Context, to state.MemberID, method string, body []byte) ([]byte, error)

	// Handle registers a method that other members can call.
	Handle(method string, h func(ctx context.Context, body []byte) ([]byte, error))
}

// Options have no defaults: package api sets all of them.
type Options struct {
	ReadOnly    bool              // refuse changes by the console
	JWT         bool              // tokens are signed with a key of the operator
	Name        string            // of the cluster, or ""
	Founders    map[uint64]string // names of members in --initial-cluster, by ID
	Version     string            // of this program
	Certificate func() time.Time  // when that of this member expires; zero: there is no TLS
	Backups     Backups           // nil: there are none
	Follower    Follower          // nil: unknown
	Machine     func() host.Facts
	Settings    func() []Setting         // those in use
	Log         func() []json.RawMessage // its last lines
	Connections func() int64             // of clients
	Latency     *latency.Recorder        // nil: nothing is known of slow writes

	RequestBytesMax int // of one proposal
}

// Setting is the value of a setting of this member. Secrets are hidden.
type Setting struct {
	Name   string `json:"name"`
	Value  any    `json:"value"`
	Source string `json:"source"` // default, file, environment or flag
	From   string `json:"from"`   // its place there
	Equal  bool   `json:"-"`      // it should be the same on all members
}

// Follower knows how this cluster follows another one.
type Follower interface {
	Status(ctx context.Context) *followpb.StatusResponse
}

// API serves the requests to one member.
type API struct {
	// Immutable after New.
	options Options
	gate    *gate.Gate
	calls   *gate.Calls
	backend Backend
	started time.Time

	samples samples
	records records
	census  *census
}

// New returns the API of a backend. It must be called before the backend runs, because other
// members call it.
func New(o Options, g *gate.Gate, calls *gate.Calls, b Backend) *API {
	a := &API{options: o, gate: g, calls: calls, backend: b, started: time.Now(), census: newCensus(b.View)}
	b.Describe(a.describe)
	b.Handle(callSlow, a.handleSlow)
	b.Handle(callUsage, a.handleUsage)
	return a
}

// Run measures until ctx ends.
func (a *API) Run(ctx context.Context) {
	var counting sync.WaitGroup
	defer counting.Wait()
	counting.Go(func() { a.census.run(ctx) })
	second := time.NewTicker(time.Second)
	defer second.Stop()
	for {
		a.samples.measure(a.readTotals(time.Now()))
		a.gate.DrainUsage(time.Now())
		select {
		case <-ctx.Done():
			return
		case <-second.C:
		}
	}
}

// route is a request that is served.
type route struct {
	pattern    string // of http.ServeMux
	parameters string // that the query may contain, separated by spaces
	serve      func(*API, *request) (response any, err error)
}

var routes = []route{
	{"GET /api/v1/cluster", "", (*API).cluster},
	{"GET /api/v1/samples", "since", (*API).getSamples},
	{"GET /api/v1/events", "", (*API).events},
	{"GET /api/v1/member", "", (*API).getMember},
	{"GET /api/v1/slow", "", (*API).slow},
	{"GET /api/v1/top", "seconds limit", (*API).top},
	{"GET /api/v1/ls", "prefix offset around limit revision", (*API).ls},
	{"GET /api/v1/keys", "prefix offset around limit preview revision", (*API).listKeys},
	{"GET /api/v1/search", "prefix text after limit revision", (*API).search},
	{"GET /api/v1/history", "key before limit full", (*API).history},
	{"GET /api/v1/deleted", "prefix offset limit revision", (*API).deleted},
	{"GET /api/v1/diff", "prefix from to after limit full", (*API).diff},
	{"GET /api/v1/rare", "prefix limit", (*API).rare},
	{"GET /api/v1/revision", "at of", (*API).revision},
	{"GET /api/v1/quotas", "", (*API).listQuotas},
	{"PUT /api/v1/quotas/prefix", "prefix bytes keys", (*API).setPrefixQuota},
	{"DELETE /api/v1/quotas/prefix", "prefix", (*API).deletePrefixQuota},
	{"PUT /api/v1/quotas/user", "user leases watchers", (*API).setUserQuota},
	{"DELETE /api/v1/quotas/user", "user", (*API).deleteUserQuota},
	{"PUT /api/v1/suspensions", "user", (*API).suspend},
	{"DELETE /api/v1/suspensions", "user old_certificates", (*API).resume},
	{"GET /api/v1/session", "", (*API).getSession},
	{"POST /api/v1/session", "", (*API).login},
	{"DELETE /api/v1/session", "", (*API).logout},
	{"GET /api/v1/revocations", "", (*API).listRevocations},
	{"POST /api/v1/revocations", "", (*API).revoke},
	{"DELETE /api/v1/revocations/{serial}", "", (*API).undoRevocation},
	{"POST /api/v1/token-keys/retire", "", (*API).retireTokenKeys},
	{"POST /api/v1/token-keys/drop", "", (*API).dropTokenKeys},
	{"GET /api/v1/scrub", "", (*API).getScrub},
	{"POST /api/v1/scrub", "", (*API).startScrub},
	{"POST /api/v1/document", "", (*API).document},
	{"POST /api/v1/syntax", "", (*API).syntax},
	{"POST /api/v1/plan", "", (*API).plan},
	{"POST /api/v1/export", "", (*API).export},
	{"GET /api/v1/backups", "", (*API).listBackups},
	{"POST /api/v1/backups", "", (*API).startBackup},
	{"POST /api/v1/backups/{id}/verify", "", (*API).verifyBackup},
}

// request is a request with its checked parameters.
type request struct {
	*http.Request
	ctx      context.Context
	query    query
	gate     *gate.Gate
	services grpc.ClientConnInterface
	response http.ResponseWriter // for headers

	textBytes int    // of values in the response
	textDone  func() // releases the turn for a large response; nil: it has none
}

// largeText is the size of values from which a response waits for its turn: as JSON it takes several
// times the memory.
const largeText = 1 << 20

// startText adds to the size of the response. No large read may be in progress, because one may wait
// for the same turn.
func (r *request) startText(bytes int) (err error) {
	if r.textBytes += bytes; r.textBytes > largeText && r.textDone == nil {
		r.textDone, err = r.gate.StartText(r.ctx, true)
	}
	return err
}

func (r *request) endText() {
	if r.textDone != nil {
		r.textDone()
		r.textDone = nil
	}
}

// Handler returns the handler of all paths below Prefix. services are those of gRPC, by which
// users log in. It belongs behind Session.
func (a *API) Handler(services grpc.ClientConnInterface) http.Handler {
	mux := http.NewServeMux()
	methods := map[string]string{} // by path
	for _, one := range routes {
		verb, path, _ := strings.Cut(one.pattern, " ")
		methods[path] = strings.TrimPrefix(methods[path]+", "+verb, ", ")
		mux.Handle(one.pattern, a.route(one, services))
	}
	for path, allowed := range methods {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Allow", allowed)
			refuse(w, http.StatusMethodNotAllowed, errMethod)
		})
	}
	mux.HandleFunc(Prefix, func(w http.ResponseWriter, _ *http.Request) { refuse(w, http.StatusNotFound, errPath) })
	return mux
}

func (a *API) route(one route, services grpc.ClientConnInterface) http.HandlerFunc {
	method := a.calls.Route(one.pattern)
	return func(w http.ResponseWriter, r *http.Request) {
		began := time.Now()
		ctx, cancel := a.gate.Limited(a.gate.WithNotes(gate.HTTPContext(r)))
		defer cancel()
		q, err := parseQuery(r.URL.RawQuery, one.parameters)
		if err != nil {
			refuse(w, 0, err)
			return
		}
		asked := &request{Request: r, ctx: ctx, query: q, gate: a.gate, services: services, response: w}
		defer asked.endText()
		var response any
		same, client := q.message(one.parameters), a.gate.Client(ctx)
		if err = method.Begin(ctx, same); err == nil {
			response, err = one.serve(a, asked)
		}
		received := len(r.RequestURI) + int(min(max(0, r.ContentLength), bodyBytesMax))
		cost := usage.Call{Meter: a.gate.Meter(client, gate.KeyOf(same)), Received: received}
		method.End(ctx, began, err, cost, func() gate.Messages {
			return gate.Messages{Request: same, RequestBytes: proto.Size(same)}
		})
		if err != nil {
			refuse(w, 0, err)
			return
		}
		body := encode(response)
		cost.Meter.Send(len(body))
		asked.endText() // before the client reads
		write(w, http.StatusOK, body)
	}
}
