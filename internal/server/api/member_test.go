package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// testTimeout is longer than any step takes on a slow machine.
const testTimeout = time.Minute

// member is an API with a real state machine and servers for gRPC and HTTP. Its log is the
// order in which proposals arrive.
type member struct {
	target
	*sequencer
	api     *API
	http    http.Handler
	options Options
}

// requests returns the default settings with a change.
func requests(change func(*config.Requests)) config.Requests {
	r := config.Defaults().Requests
	change(&r)
	return r
}

var fastLogins = requests(func(r *config.Requests) { r.BcryptCost = 4 })

func newMember(t testing.TB, o Options) *member { return newMemberOf(t, o, newSequencer(t)) }

func newMemberOf(t testing.TB, o Options, s *sequencer) *member {
	t.Helper()
	m := &member{sequencer: s, options: o}
	if o.Metrics == nil {
		o.Metrics = new(metric.Registry)
	}
	m.hub = watch.New(watch.Options{View: m.machine.View, Metrics: o.Metrics})
	m.set(func(s *sequencer) { s.mu.limit = o.RequestTimeout })
	m.api = New(o, m.sequencer)

	m.conn = serve(t, m.api)

	handler, _, err := m.api.HTTP(m.conn)
	if err != nil {
		t.Fatal(err)
	}
	m.http = handler
	web := httptest.NewServer(handler)
	t.Cleanup(web.Close)
	m.url = web.URL
	return m
}

// load applies requests of one kind in a single batch. With the tag invariants, each batch checks the whole store, so
// separate calls would take quadratic time.
func (s *sequencer) load(t *testing.T, kind state.Kind, count int, request func(i int) proto.Message) {
	t.Helper()
	commands := make([][]byte, count)
	for i := range commands {
		var err error
		if commands[i], err = (state.Command{Kind: kind, Request: request(i)}).Append(nil); err != nil {
			t.Fatal(err)
		}
	}
	outcomes, err := s.apply(commands...)
	if err != nil || slices.ContainsFunc(outcomes, func(o state.Outcome) bool { return o.Refusal != nil }) {
		t.Fatalf("a request was refused, or has failed: %v", err)
	}
}

// serve serves a on a port of its own until the test ends, and returns a client.
func serve(t testing.TB, a *API) *grpc.ClientConn {
	t.Helper()
	server := rpc.New(rpc.Options{ReceiveBytesMax: a.MessageBytesMax(), Metrics: a.options.Metrics})
	a.Register(server)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := server.Serve(listener); err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	t.Cleanup(func() {
		server.Stop()
		serving.Wait()
	})
	return dial(t, listener.Addr().String())
}

const self = 0xabc

// sequencer is a Backend without consensus that applies one proposal after the other.
type sequencer struct {
	machine *state.Machine
	hub     *watch.Hub

	mu struct {
		sync.Mutex
		status  memberinfo.Status
		propose error // error of proposals
		barrier error
		hold    chan struct{} // proposals and barriers wait until it is closed
		limit   time.Duration // or for this time; 0: without limit
		size    int64         // is added to the size of the machine

		reachable map[state.MemberID]time.Time // since when
		behind    error                        // of learners
	}
}

func newSequencer(t testing.TB) *sequencer { return newSequencerIn(t, state.Format) }

func newSequencerIn(t testing.TB, format uint32) *sequencer {
	t.Helper()
	machine, err := state.Open(state.Options{Memory: state.NewMemory()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := machine.Close(); err != nil {
			t.Error(err)
		}
	})
	err = machine.Bootstrap(state.Genesis{
		Cluster: 0xc1, Format: format, Index: 1, Term: 1,
		Members: []state.Member{{ID: self, PeerURLs: []string{"http://127.0.0.1:2380"}, Name: "m", ClientURLs: []string{"http://127.0.0.1:2379"}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	s := &sequencer{machine: machine, hub: watch.New(watch.Options{View: machine.View})}
	s.mu.status = memberinfo.Status{Cluster: 0xc1, Member: self, Leader: self, Term: 2}
	return s
}

func (s *sequencer) ExpiredNodes() uint64 { return 0 }

func (s *sequencer) Traffic() memberinfo.Traffic { return memberinfo.Traffic{LeaderSince: time.Now()} }

func (s *sequencer) Call(context.Context, state.MemberID, string, []byte) ([]byte, error) {
	return nil, fault.MemberNotFound
}

func (s *sequencer) RareChanges() []memberinfo.RareChange { return nil }

func (s *sequencer) AutopilotPlans() []memberinfo.Plan { return nil }
func (s *sequencer) Describe(func(*health.Facts))      {}
func (s *sequencer) Facts() health.Facts               { return s.BriefFacts() }
func (s *sequencer) BriefFacts() health.Facts          { return health.Facts{Syncs: &health.Syncs{}} }
func (s *sequencer) FactsOf(context.Context, state.MemberID) (health.Facts, error) {
	return health.Facts{}, errors.New("no other member")
}

func (s *sequencer) Handle(string, func(context.Context, []byte) ([]byte, error)) {}

// set changes how the sequencer behaves.
func (s *sequencer) set(change func(*sequencer)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s)
}

func (s *sequencer) wait(ctx context.Context) error {
	s.mu.Lock()
	hold, limit := s.mu.hold, s.mu.limit
	s.mu.Unlock()
	var late <-chan time.Time
	if limit > 0 {
		late = time.After(limit)
	}
	if hold == nil {
		return nil
	}
	select {
	case <-hold:
		return nil
	case <-late:
		return fault.Timeout
	case <-ctx.Done():
		if ctx.Err() == context.Canceled {
			return fault.RequestCanceled
		}
		return fault.Timeout
	}
}

// Configure changes the members of the state only.
func (s *sequencer) Configure(ctx context.Context, command []byte, _ memberinfo.Change) (state.Outcome, error) {
	return s.Propose(ctx, command)
}

func (s *sequencer) ReachableSince(id state.MemberID) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.reachable[id]
}

func (s *sequencer) CaughtUp(context.Context, state.MemberID) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.behind
}

func (s *sequencer) Propose(ctx context.Context, command []byte) (state.Outcome, error) {
	if err := s.wait(ctx); err != nil {
		return state.Outcome{}, err
	}
	outcomes, err := s.apply(command)
	if err != nil {
		return state.Outcome{}, err
	}
	return outcomes[0], nil
}

// apply applies commands as one entry.
func (s *sequencer) apply(commands ...[]byte) ([]state.Outcome, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.propose != nil {
		return nil, s.mu.propose
	}
	applied, _ := s.machine.Applied()
	outcomes, err := s.machine.Apply([]state.Entry{{Index: applied + 1, Term: s.mu.status.Term, Commands: commands, NeedsOutcomes: true}})
	if err != nil {
		return nil, fmt.Errorf("apply: %w", err)
	}
	s.hub.Publish(outcomes, s.machine.View().Revision)
	return outcomes, nil
}

func (s *sequencer) ProposeAll(b *memberinfo.Batch) {
	s.serve(b, func(i int) (state.Outcome, error) { return s.Propose(b.Context(i), b.Messages()[i]) })
}

func (s *sequencer) BarrierAll(b *memberinfo.Batch) {
	s.serve(b, func(i int) (state.Outcome, error) { return state.Outcome{}, s.Barrier(b.Context(i)) })
}

// serve gives each call of a batch its result.
func (s *sequencer) serve(b *memberinfo.Batch, result func(i int) (state.Outcome, error)) {
	go func() {
		n, failed := b.Len(), 0
		outcomes := make([]state.Outcome, n)
		for i := range n {
			var err error
			if outcomes[i], err = result(i); err != nil {
				failed++
				b.Fail(i, err)
			}
		}
		if failed < n {
			b.Finish(outcomes, nil)
		}
	}()
}

func (s *sequencer) Barrier(ctx context.Context) error {
	if err := s.wait(ctx); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.barrier
}

// Renew has no clock, so no time passes.
func (s *sequencer) Renew(ctx context.Context, ids []state.LeaseID) ([]int64, error) {
	left, err := s.Remaining(ctx, ids)
	for i := range left {
		left[i] = max(0, left[i])
	}
	return left, err
}

func (s *sequencer) Remaining(ctx context.Context, ids []state.LeaseID) ([]int64, error) {
	if err := s.wait(ctx); err != nil {
		return nil, err
	}
	left := make([]int64, len(ids))
	for i, id := range ids {
		left[i] = -1
		if l, ok := s.View().Lease(id); ok {
			left[i] = l.Granted
		}
	}
	return left, nil
}

func (s *sequencer) SortByEnd([]state.LeaseID) {}

func (s *sequencer) Hub() *watch.Hub { return s.hub }

func (s *sequencer) View() *state.View { return s.machine.View() }

func (s *sequencer) Status() memberinfo.Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.mu.status
	now.Applied, _ = s.machine.Applied()
	now.Committed = now.Applied
	return now
}

func (s *sequencer) Size() (total, used int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	total, used = s.machine.Size()
	return total + s.mu.size, used
}

func (s *sequencer) WaitSwept(_ context.Context, rev state.Revision) error {
	for s.machine.Swept() < rev {
		if _, err := s.machine.Sweep(1000); err != nil {
			return err
		}
	}
	return nil
}

func (s *sequencer) Snapshot() (*state.Snapshot, error) { return s.machine.Snapshot() }

func (s *sequencer) Defragment(ctx context.Context) error { return s.machine.Defragment(ctx) }

func (s *sequencer) MoveLeader(_ context.Context, to state.MemberID) error {
	if to != self {
		return fault.BadTransferee
	}
	return nil
}
