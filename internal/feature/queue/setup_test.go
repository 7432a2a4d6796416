package queue

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// name is the queue that a client uses.
const name = "q"

// client calls one Module as one Caller. Its methods fail the test after an error.
type client struct {
	t      *testing.T
	store  *memstore.Store
	member *Module // serves the gRPC service; nil if the store lacks it
	module *Module
	caller Caller
}

// withQueue runs a test with an empty store and a simulated clock, with and without a state machine that plans.
func withQueue(t *testing.T, test func(*testing.T, client)) {
	t.Run("planned", func(t *testing.T) { withMember(t, test) })
	t.Run("racing", func(t *testing.T) { withRaces(t, test) })
}

// withRaces runs a test at a store that lacks the service.
func withRaces(t *testing.T, test func(*testing.T, client)) {
	synctest.Test(t, func(t *testing.T) { test(t, client{t: t, store: memstore.New(t)}.as("", nil).atNewHost()) })
}

// withMember runs a test at a store whose state machine plans.
func withMember(t *testing.T, test func(*testing.T, client)) {
	synctest.Test(t, func(t *testing.T) {
		c := client{t: t, store: memstore.New(t)}
		c.member = NewModule(route.Host{Store: c.store.Store})
		c.member.RunAt(storeMember{store: c.store})
		test(t, c.as("", nil).atNewHost())
	})
}

// storeMember implements Member.
type storeMember struct {
	Member
	store *memstore.Store
}

func (storeMember) LeaseEpoch() LeaseEpoch { return LeaseEpoch{} }

func (storeMember) IsSuperseded() bool { return false }

func (storeMember) LeasedKeys(context.Context) (iter.Seq[string], error) {
	return func(func(string) bool) {}, nil
}

func commandOf(ctx context.Context, kind state.Kind, m proto.Message, request []byte) state.Command {
	c := state.Command{Kind: kind, Request: m}
	if id := (Service{Header: rpc.Header}).header(ctx, requestid.Header); id != "" {
		c.Identify(id, request, requestid.Position{})
	}
	return c
}

// The store has the newest format. Package test/queues covers format 11, and the history.

func (storeMember) Mark() *queuepb.Mark { return new(queuepb.Mark) }

func (storeMember) MayHaveParts(context.Context, int) bool { return false }

func (m storeMember) Add(ctx context.Context, c *queuepb.AddCommand, request []byte) (*queuepb.PutResponse, error) {
	r, err := m.store.Propose(commandOf(ctx, queueplan.AddKind, c, request))
	response, _ := r.(*queuepb.PutResponse)
	return response, err
}

func (m storeMember) Claim(ctx context.Context, c *queuepb.AdvanceCommand) (*queuepb.ClaimResponse, error) {
	r, err := m.store.Propose(commandOf(ctx, queueplan.AdvanceKind, c, nil))
	response, _ := r.(*queuepb.ClaimResponse)
	return response, err
}

func (m storeMember) IsRepetition(ctx context.Context, c *queuepb.ClaimCommand) bool {
	return state.RequestsOf(m.store.View()).Has(commandOf(ctx, queueplan.ClaimKind, c, nil).ID)
}

// serve executes a call of the service, or else of the store.
func (c client) serve(call memstore.Call) (err error) {
	service := Service{Module: c.member, Header: rpc.Header, Identify: func(context.Context) (kvstore.Store, string) { return c.caller.Store, c.caller.Key }}
	headers, _ := metadata.FromOutgoingContext(call.Context)
	ctx := metadata.NewIncomingContext(metadata.NewOutgoingContext(call.Context, nil), headers)
	var response proto.Message
	switch r := call.Request.(type) {
	case *queuepb.PutRequest:
		response, err = service.Enqueue(ctx, r)
	case *queuepb.ClaimRequest:
		response, err = service.Claim(ctx, r)
	case *queuepb.ReleaseRequest:
		response, err = service.Release(ctx, r)
	default:
		return call.Execute()
	}
	if err == nil {
		proto.Merge(call.Response.(proto.Message), response)
	}
	return err
}

// atNewHost returns a client of another member or proxy.
func (c client) atNewHost() client {
	c.module, _ = start(c.t, route.Host{Store: c.store.Store})
	return c
}

// as returns a client with other credentials, whose calls of the store are intercepted.
func (c client) as(key string, intercept func(memstore.Call) error) client {
	c.caller = Caller{Key: key}
	c.caller.Store = c.store.Client(func(call memstore.Call) error {
		if c.member != nil {
			direct := call
			call.Execute = func() error { return c.serve(direct) }
		}
		if intercept == nil {
			return call.Execute()
		}
		return intercept(call)
	})
	return c
}

func start(t *testing.T, host route.Host) (_ *Module, stop func()) {
	host.Logger = slog.New(slog.DiscardHandler)
	m, done := NewModule(host), make(chan struct{})
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer close(done)
		m.Run(ctx)
	}()
	stop = func() { cancel(); <-done }
	t.Cleanup(stop)
	return m, stop
}

func (c client) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// Put describes a job. Fields that are not set get the defaults of the route.
type Put struct {
	Body                []byte
	Key                 string
	Delay, KeyTTL       time.Duration
	Attempts, LengthMax int64
}

func (p Put) encode() *queuepb.Job {
	return &queuepb.Job{
		Body: p.Body, Delay: int64(p.Delay), Attempts: cmp.Or(p.Attempts, AttemptsDefault), LengthMax: cmp.Or(p.LengthMax, LengthMax),
		Key: []byte(p.Key), KeyTtl: int64(cmp.Or(p.KeyTTL, KeyTTLDefault)),
	}
}

// tryPut returns the error instead of failing the test.
func (c client) tryPut(name string, p Put) (Added, error) {
	added, _, err := c.module.Put(c.t.Context(), c.caller, name, p.encode(), RequestID{})
	return added, err
}

func (c client) put(p Put) Added {
	c.t.Helper()
	added, err := c.tryPut(name, p)
	c.check(err)
	return added
}

// take requires the job with an ID, or none for the ID 0.
func (c client) take(how Take, id int64) *Claim {
	c.t.Helper()
	claim, err := c.module.Take(c.t.Context(), c.caller, name, how)
	c.check(err)
	if claim == nil && id != 0 || claim != nil && claim.ID != id {
		c.t.Fatalf("took %+v, want job %d", claim, id)
	}
	return claim
}

// claimedJob returns the oldest job that has a claim.
func (c client) claimedJob() Job {
	c.t.Helper()
	page, err := Claimed(c.t.Context(), c.store.Store, name, 0)
	c.check(err)
	return page.Jobs[0]
}

// takeAfter requires that a job becomes free after a time. Shared leases may add a second.
func (c client) takeAfter(least time.Duration, id int64) *Claim {
	c.t.Helper()
	began := time.Now()
	claim := c.take(Take{Wait: least + time.Minute}, id)
	if waited := time.Since(began); waited < least || waited > least+time.Second {
		c.t.Fatalf("job %d was free after %v, want %v", id, waited, least)
	}
	return claim
}

func (c client) acknowledge(claim *Claim) error {
	return Acknowledge(c.t.Context(), c.caller.Store, name, claim.Receipt)
}

func (c client) release(claim *Claim, how Release) Released {
	c.t.Helper()
	released, err := c.module.Release(c.t.Context(), c.caller, name, claim.Receipt, how)
	c.check(err)
	return released
}

// wantCounts compares the numbers of jobs.
func (c client) wantCounts(want Info) {
	c.t.Helper()
	got, err := Get(c.t.Context(), c.store.Store, name)
	c.check(err)
	if got.Name, got.Oldest = "", nil; got != want {
		c.t.Fatalf("the queue is %+v, want %+v", got, want)
	}
}

// statusOf returns the HTTP status of a rejection, or 0.
func statusOf(err error) int {
	if rejection, ok := errors.AsType[*kvstore.Error](err); ok {
		return rejection.Status
	}
	return 0
}
