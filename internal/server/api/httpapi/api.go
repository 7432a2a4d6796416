// Package httpapi has the routes below /api/v1 that need a member's own state, such as the history of keys and the
// health of the cluster. Package router serves them, and docs/reference/api.md describes them.
//
// A request is admitted, checked and recorded like the request of etcd's API that reads or
// changes the same: see gate.Calls.
package httpapi

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/monitoring/latency"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/api/login"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/host"
)

// Backend is the member behind the API.
type Backend interface {
	gate.Backend

	// Remaining returns the seconds until each lease expires, or a negative number if it has ended.
	Remaining(ctx context.Context, ids []state.LeaseID) ([]int64, error)

	// Traffic returns statistics of the messages between members.
	Traffic() memberinfo.Traffic

	// RareChanges returns the last changes that are probably made by people, the newest first.
	RareChanges() []memberinfo.RareChange

	// AutopilotPlans returns what the leader is going to do automatically, if this member leads.
	AutopilotPlans() []memberinfo.Plan

	// BriefFacts returns what the member knows of itself. It does not block.
	BriefFacts() health.Facts

	// Facts returns BriefFacts, extended by the function that was passed to Describe.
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
	ReadOnly     bool              // refuse changes by the console
	JWT          bool              // tokens are signed with a key of the operator
	Name         string            // the cluster's name, or ""
	InitialNames map[uint64]string // names of members in --initial-cluster, by ID
	Version      string            // kvorum's version
	Certificate  func() time.Time  // when this member's certificate expires; zero without TLS
	Backups      Backups           // nil: there are none
	Follow       FollowStatus      // nil: unknown
	Services     *services.Module
	Passwords    *login.Passwords
	Machine      func() host.Facts
	Settings     func() []apiclient.Setting // settings in effect
	Log          func() []json.RawMessage   // the most recent log lines
	Connections  func() int64               // number of client connections
	Latency      *latency.Recorder          // nil: nothing is known of slow writes
	Metrics      *metric.Registry

	ClientCertificates func(maxAge time.Duration) []certificate.InUse // sorted by expiry
	CheckRevoked       func(chains [][]*x509.Certificate) error
}

// FollowStatus reports how this cluster follows another one.
type FollowStatus interface {
	Status(ctx context.Context) *followpb.StatusResponse
}

// member is what all routes use. It is immutable.
type member struct {
	options Options
	gate    *gate.Gate
	calls   *gate.Calls
	backend Backend
}

// API passes the requests to one member through its gate. Each subject has a type of its own; Routes lists them.
type API struct {
	*member
	monitor  *monitor
	rollouts *rollouts
}

// New returns the API of a backend. It must be called before the backend runs, because other
// members call it.
func New(o Options, g *gate.Gate, calls *gate.Calls, b Backend) *API {
	m := &member{options: o, gate: g, calls: calls, backend: b}
	rollouts := newRollouts()
	return &API{member: m, monitor: newMonitor(m, rollouts), rollouts: rollouts}
}

// Run collects samples and usage, and runs rollouts, until ctx ends.
func (a *API) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { a.rollouts.run(ctx) })
	a.monitor.run(ctx)
}
