package gate

import (
	"context"
	"net/http"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/api/internal/usage"
	"github.com/kvorum/kvorum/metric"
	"github.com/kvorum/kvorum/state"
)

// These methods forward the calls of package httpapi to the parts of a gate.

// Access is Auth.Access.
func (g *Gate) Access(ctx context.Context, view *state.View) (state.Access, error) {
	return g.Auth.Access(ctx, view)
}

// AllowNow is Auth.AllowNow.
func (g *Gate) AllowNow(ctx context.Context, check func(state.Access) error) error {
	return g.Auth.AllowNow(ctx, check)
}

// HTTPPrincipal is Auth.HTTPPrincipal.
func (g *Gate) HTTPPrincipal(r *http.Request, view *state.View) (state.Principal, error) {
	return g.Auth.HTTPPrincipal(r, view)
}

// Enter is Admission.Enter.
func (g *Gate) Enter(ctx context.Context, serializable bool) error {
	return g.Admission.Enter(ctx, serializable)
}

// Client is Clients.Of.
func (g *Gate) Client(ctx context.Context) *Client { return g.Clients.Of(ctx) }

// Meter is Clients.Meter.
func (g *Gate) Meter(c *Client, key []byte) *usage.Meter { return g.Clients.Meter(c, key) }

// DrainUsage is Clients.DrainUsage.
func (g *Gate) DrainUsage(now time.Time) { g.Clients.DrainUsage(now) }

// Usage is Clients.Usage.
func (g *Gate) Usage(seconds int) usage.Report { return g.Clients.Usage(seconds) }

// WithNotes is Audit.WithNotes.
func (g *Gate) WithNotes(ctx context.Context) context.Context { return g.Audit.WithNotes(ctx) }

// FitsBytes is Memory.FitsBytes.
func (g *Gate) FitsBytes(bytes int64) error { return g.Memory.FitsBytes(bytes) }

// View is Reads.View.
func (g *Gate) View(ctx context.Context, linear bool) (*state.View, error) {
	return g.Reads.View(ctx, linear)
}

// StartRead is Reads.StartRead.
func (g *Gate) StartRead(ctx context.Context, large bool) (done func(), err error) {
	return g.Reads.StartRead(ctx, large)
}

// StartText is Reads.StartText.
func (g *Gate) StartText(ctx context.Context, large bool) (done func(), err error) {
	return g.Reads.StartText(ctx, large)
}

// Ranges is Reads.Ranges.
func (g *Gate) Ranges() uint64 { return g.Reads.Ranges() }

// Propose is Writes.Propose.
func (g *Gate) Propose(ctx context.Context, kind state.Kind, request proto.Message) (state.Outcome, error) {
	return g.Writes.Propose(ctx, kind, request)
}

// WriteSeconds is Writes.WriteSeconds.
func (g *Gate) WriteSeconds() *metric.Histogram { return g.Writes.WriteSeconds() }
