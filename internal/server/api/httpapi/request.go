package httpapi

import (
	"context"
	"errors"
	"math"
	"net/http"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/api/usage"
)

// request is a request that the gate has admitted.
type request struct {
	*route.Request
	ctx  context.Context // has the caller's identity and the request timeout
	gate *gate.Gate

	textBytes int    // size of the keys and values added to the response so far
	textDone  func() // releases the slot for a large response; nil: it has none
}

// serve returns the function that passes the requests of a route through the gate.
func (a *API) serve(row memberRoute) func(*route.Request) (any, error) {
	method := a.calls.Route(gate.Route{
		Pattern: row.Pattern, Right: row.right.check, Reads: row.OnlyReads(), Diagnostic: row.Diagnostic,
	})
	return func(parsed *route.Request) (any, error) {
		// A public route treats a wrong password like an invalid token.
		if err := a.authenticate(parsed, row.Diagnostic); err != nil && !row.public {
			return nil, err
		}
		began := time.Now()
		ctx, cancel := a.gate.Limited(a.gate.Audit.WithNotes(gate.HTTPContext(parsed.Request)))
		defer cancel()
		r := &request{Request: parsed, ctx: ctx, gate: a.gate}
		defer r.endText() // after the encoding, but before the client reads

		var equivalent proto.Message = &pb.StatusRequest{}
		if row.subject != nil {
			equivalent = row.subject(r)
		}
		client := a.gate.Clients.Of(ctx)
		var result any
		err := method.Begin(ctx, equivalent)
		if err == nil && row.showsData() {
			err = a.monitor.checkFreshness(r, row.browses)
		}
		if err == nil {
			result, err = row.handler.serve(r)
		}
		if rejection, ok := errors.AsType[*kvstore.Error](err); ok {
			err = routeError{rejection}
		}
		received := len(r.RequestURI) + int(min(max(0, r.ContentLength), bodyBytesMax))
		cost := usage.Call{Meter: a.gate.Clients.Meter(client, gate.KeyOf(equivalent)), Received: received}
		reported := method.End(ctx, began, err, cost, func() gate.Messages {
			return gate.Messages{Request: equivalent, RequestBytes: proto.Size(equivalent)}
		})
		if gate.Unauthorized(err) && fault.Of(err) != fault.PermissionRefused {
			return nil, kvstore.Unauthorized{Err: reported} // the console shows its login page
		}
		if err != nil {
			return nil, reported
		}
		response := route.ResponseOf(result)
		cost.Meter.Send(len(response.Body))
		return response, nil
	}
}

// routeError gives an error of the router the gRPC status that the gate records.
type routeError struct{ rejection *kvstore.Error }

func (e routeError) Error() string              { return e.rejection.Error() }
func (e routeError) Unwrap() error              { return e.rejection }
func (e routeError) GRPCStatus() *status.Status { return kvstore.StatusOf(e.rejection) }

// authenticate replaces the credentials in a request's header with the token by which the gate identifies its user.
func (a *API) authenticate(r *route.Request, diagnostic bool) error {
	token, err := r.Identity.Token(r.Context(), func(token string) bool { return a.accepts(r.Request, token, diagnostic) })
	if err == nil {
		r.Request = withToken(r.Request, token)
	}
	return err
}

// accepts reports whether a request with a password can use a token, which may be empty, instead of a new login. A
// login needs a quorum, which many routes do not.
func (a *API) accepts(r *http.Request, token string, diagnostic bool) bool {
	view := a.backend.View()
	if token == "" {
		return !view.Users().Enabled() && (diagnostic || !a.gate.Admission.Recovering())
	}
	access, err := a.gate.Auth.Access(gate.HTTPContext(withToken(r, token)), view)
	return err == nil && !kvstore.NeedsLogin(gate.StatusOf(access.User()))
}

func withToken(r *http.Request, token string) *http.Request {
	if r.Header.Get("Authorization") != token {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", token)
	}
	return r
}

// largeText is the size of values from which a response waits for a slot: as JSON it takes several
// times the memory.
const largeText = 1 << 20

// startText adds to the size of the response. No large read may be in progress, because one may wait
// for the same slot.
func (r *request) startText(bytes int) error {
	r.textBytes += bytes
	if r.textBytes <= largeText {
		return nil
	}
	return r.takeTextSlot()
}

// takeTextSlot waits for the slot for large responses, which the request then holds until its response is encoded.
func (r *request) takeTextSlot() (err error) {
	if r.textDone == nil {
		r.textDone, err = r.gate.Reads.StartText(r.ctx, true)
	}
	return err
}

func (r *request) endText() {
	if r.textDone != nil {
		r.textDone()
	}
}

// invalid returns the error for a bad request whose cause is not one parameter.
func invalid(format string, args ...any) error {
	return kvstore.Errorf(http.StatusBadRequest, format, args...)
}

// number returns a parameter that is a number in [least, most], or otherwise if it is missing.
func (r *request) number(name string, otherwise, least, most int) (int, error) {
	n, err := r.number64(name, int64(otherwise), int64(least), int64(most))
	return int(n), err
}

// number64 is Request.Int with the error text that scripts know from these routes.
func (r *request) number64(name string, otherwise, least, most int64) (int64, error) {
	n, err := r.Int(name, otherwise, least, most)
	if err != nil {
		return 0, kvstore.Invalid(name, "must be a number from %d to %d", least, most)
	}
	return n, nil
}

// revision returns a parameter that is a revision, or 0 if it is missing.
func (r *request) revision(name string) (int64, error) {
	n, err := r.Int(name, 0, 1, math.MaxInt64)
	if err != nil {
		return 0, kvstore.Invalid(name, "must be a revision, which is a positive number")
	}
	return n, nil
}
