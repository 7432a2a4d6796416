// Package gate stands between requests and the member. It admits them by user, by size, by quota, by cost, and by what
// this member can serve at present. Each of these decisions belongs to one part of a Gate, which owns its state.
package gate

import (
	"context"
	"log/slog"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/audit"
	"github.com/kvorum/kvorum/internal/monitoring/latency"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Backend is the member behind the gate.
type Backend interface {
	// Propose returns once command is committed and applied here. Its error wraps a
	// fault if the client may see the reason, also when ctx ends or the time limit of
	// requests has passed.
	Propose(ctx context.Context, command []byte) (state.Outcome, error)

	// ProposeAll does the same for the calls of a batch, whose messages are commands.
	// It does not block.
	ProposeAll(b *memberinfo.Batch)

	// Configure does the same with a command that comes with a change of the voters.
	// If the command is refused, nothing changes.
	Configure(ctx context.Context, command []byte, change memberinfo.Change) (state.Outcome, error)

	// Barrier returns once all that was committed before the call is applied here. Its
	// errors are like those of Propose.
	Barrier(ctx context.Context) error

	// BarrierAll does the same for the calls of a batch. It does not block.
	BarrierAll(b *memberinfo.Batch)

	// View returns the present state. It does not block.
	View() *state.View

	// Status returns what the member knows of the cluster now. It does not block.
	Status() memberinfo.Status

	// Size returns the bytes that the state takes on disk, and how many of them hold
	// data that can still be read.
	Size() (total, used int64)
}

// Batch is a group of calls of one connection that are proposed or confirmed together.
type Batch = memberinfo.Batch

// Call is a call in a Batch.
type Call = rpc.Call[state.Outcome]

// Options have no defaults: package api sets all of them.
type Options struct {
	Requests config.Requests // MemoryBytes must be positive

	BudgetBytes   int64         // the memory for all requests that grow with the stored data: see Memory
	Timeout       time.Duration // the time limit of a request
	LeaderTimeout time.Duration // the time without a leader after which streams that require one end
	Follow        string        // URLs of the cluster that an empty one is going to follow, or ""

	Tokens           Tokens
	JWT              bool // the tokens are JWTs, of which stale ones are refused with AuthOldRevision
	CertificateUsers bool // the common name of a verified client certificate is a user

	Audit   *audit.Log // nil: none
	Metrics *metric.Registry
	Latency *latency.Recorder // nil: none
	Logger  *slog.Logger
}

// Gate connects the parts that admit requests to a member. Its fields are immutable, and all methods of its parts may
// be called concurrently.
type Gate struct {
	*Limiter

	Admission *Admission      // whether this member may serve a request in its present condition
	HandBack  *HandBack       // whether a call should go to another member instead
	Auth      *Auth           // who sends a request, and what it may do
	Clients   *Clients        // the windows and the usage of each user or address
	Slots     *AdmissionSlots // when a client may send its background work
	Open      *OpenCalls      // streams and waiting calls, which may have to be ended
	Audit     *Audit
	Memory    *Memory
	Reads     *Reads
	Writes    *Writes
	IDs       *RequestIDs
	Durations *Durations

	backend Backend
	metrics *metric.Registry
}

// New returns the gate of a backend.
func New(o Options, b Backend) *Gate {
	g := &Gate{Limiter: newLimiter(o), Durations: newDurations(o.Metrics), backend: b, metrics: o.Metrics}
	g.Admission = &Admission{backend: b, limiter: g.Limiter, leaderless: newLeaderless(b.Status, o.LeaderTimeout), follow: o.Follow}
	g.Auth = &Auth{backend: b, tokens: o.Tokens, jwt: o.JWT, certificateUsers: o.CertificateUsers, audit: o.Audit}
	g.HandBack = &HandBack{backend: b, limiter: g.Limiter, admission: g.Admission, auth: g.Auth}
	g.Clients = newClients(o, b, g.Limiter, g.Auth)
	g.Slots = new(AdmissionSlots)
	g.Open = newOpenCalls(b, g.Auth)
	g.Audit = &Audit{log: o.Audit, backend: b, auth: g.Auth}
	g.Memory = newMemory(o, g.Limiter)
	g.Reads = newReads(o, g)
	g.IDs = &RequestIDs{backend: b}
	o.Metrics.GaugeFunc("kvorum_idempotency_key_lifetime_seconds",
		"Time for which idempotency keys are remembered. It falls below 600 if many writes have one.",
		func() float64 { return g.IDs.Lifetime().Seconds() })
	g.Writes = newWrites(o, g)
	return g
}

// Status returns what this member knows of the cluster now.
func (g *Gate) Status() memberinfo.Status { return g.backend.Status() }
