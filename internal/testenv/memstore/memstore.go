// Package memstore serves etcd's KV, lease and watch calls from the real state machine in memory, without a server.
// It is for the tests of packages below internal/connect/kvstore. Its leases expire by the clock of package time, so a test
// within testing/synctest covers hours of TTLs in milliseconds.
package memstore

import (
	"context"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// txnOpsMax is the default of --max-txn-ops.
const txnOpsMax = 128

// Store is one store. Its embedded client is never intercepted.
type Store struct {
	kvstore.Store

	OmitsGrants bool // it ignores extension.TxnLeaseHeader, as etcd does

	t       testing.TB
	machine *state.Machine

	mu struct {
		sync.Mutex
		expiry    map[int64]*time.Timer // by lease
		renewed   map[int64]time.Time   // by lease
		lastLease int64
		changed   wake.Notifier // notified after each command
	}
}

// New returns an empty store that lasts until the test ends.
func New(t testing.TB) *Store {
	t.Helper()
	machine, err := state.Open(state.Options{Memory: state.NewMemory(), ValueCacheBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	s := &Store{t: t, machine: machine}
	s.Store, s.mu.expiry = s.Client(nil), map[int64]*time.Timer{}
	s.mu.renewed = map[int64]time.Time{}
	t.Cleanup(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, timer := range s.mu.expiry {
			timer.Stop()
		}
		clear(s.mu.expiry)
		machine.Close()
	})
	members := []state.Member{{ID: 1, PeerURLs: []string{"http://member:2380"}}}
	err = machine.Bootstrap(state.Genesis{Cluster: 1, Format: state.Format, Members: members, Index: 1, Term: 1})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Call is a unary call, a renewal of a lease, or the creation of a watcher.
type Call struct {
	Context           context.Context
	Method            string // such as "Txn"
	Request, Response any    // Response is nil for a watcher
	Execute           func() error
}

// Writes reports whether the call is a transaction that may write.
func (c Call) Writes() bool {
	txn, ok := c.Request.(*pb.TxnRequest)
	writes := func(op *pb.RequestOp) bool { return op.GetRequestRange() == nil }
	return ok && slices.ContainsFunc(slices.Concat(txn.Success, txn.Failure), writes)
}

// Client returns a client whose calls go to intercept, which may execute, delay or fail them. nil executes all.
func (s *Store) Client(intercept func(Call) error) kvstore.Store {
	if intercept == nil {
		intercept = func(c Call) error { return c.Execute() }
	}
	return kvstore.NewStore(conn{s, intercept})
}

// Keys returns the keys with a prefix.
func (s *Store) Keys(prefix string) (keys []string) {
	s.t.Helper()
	r, err := s.KV.Range(context.Background(),
		&pb.RangeRequest{Key: []byte(max(prefix, "\x00")), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))})
	if err != nil {
		s.t.Fatal(err)
	}
	for _, pair := range r.Kvs {
		keys = append(keys, string(pair.Key))
	}
	return keys
}

// Write executes operations in one transaction, and returns the revision after it.
func (s *Store) Write(ops ...*pb.RequestOp) int64 {
	s.t.Helper()
	r, err := s.KV.Txn(context.Background(), &pb.TxnRequest{Success: ops})
	if err != nil {
		s.t.Fatal(err)
	}
	return r.Header.Revision
}

// Leases returns the number of leases.
func (s *Store) Leases() int { return s.machine.View().LeaseCount() }

type conn struct {
	store     *Store
	intercept func(Call) error
}

func (c conn) Invoke(ctx context.Context, method string, in, out any, _ ...grpc.CallOption) error {
	return c.intercept(Call{ctx, path.Base(method), in, out, func() error {
		if ctx.Err() != nil {
			return status.FromContextError(ctx.Err()).Err()
		}
		granted := c.store.grantRequested(ctx, in)
		response, err := c.store.serve(in)
		if f := fault.Of(err); f != nil {
			return status.Error(codes.Code(f.Code), f.Text)
		}
		if err == nil {
			proto.Merge(out.(proto.Message), response)
			out.(proto.Message).ProtoReflect().SetUnknown(granted)
		}
		return err
	}})
}

// grantRequested grants the lease that a transaction requests, and returns the field for its response, or nil.
func (s *Store) grantRequested(ctx context.Context, request any) []byte {
	txn, _ := request.(*pb.TxnRequest)
	headers, _ := metadata.FromOutgoingContext(ctx)
	grant := extension.RequestedLease(txn, strings.Join(headers[extension.TxnLeaseHeader], ""))
	if grant == nil || s.OmitsGrants {
		return nil
	}
	if _, err := s.serve(grant); err != nil {
		return nil
	}
	return extension.AppendLeaseTTL(nil, grant.TTL)
}

func (s *Store) serve(request any) (proto.Message, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	view := s.machine.View()
	switch q := request.(type) {
	case *pb.RangeRequest:
		result, err := view.Range(q)
		r := state.Decode(result)
		r.Header = headerOf(view)
		return r, err
	case *pb.TxnRequest:
		if err := state.CheckTxn(q, txnOpsMax); err != nil {
			return nil, err
		}
		return s.apply(state.Txn, q)
	case *pb.DeleteRangeRequest:
		return s.apply(state.DeleteRange, q)
	case *pb.CompactionRequest:
		return s.apply(state.Compact, q)
	case *pb.LeaseGrantRequest:
		if q = proto.CloneOf(q); q.ID == 0 {
			s.mu.lastLease++
			q.ID = s.mu.lastLease
		}
		return s.apply(state.LeaseGrant, q)
	case *pb.LeaseRevokeRequest:
		return s.apply(state.LeaseRevoke, q)
	case *pb.LeaseKeepAliveRequest:
		lease, exists := view.Lease(state.LeaseID(q.ID))
		if exists {
			s.startTTL(lease)
		}
		return &pb.LeaseKeepAliveResponse{ID: q.ID, TTL: lease.Granted}, nil
	case *pb.LeaseTimeToLiveRequest:
		r := &pb.LeaseTimeToLiveResponse{ID: q.ID, TTL: -1}
		if lease, exists := view.Lease(state.LeaseID(q.ID)); exists {
			r.TTL = int64(time.Until(s.mu.renewed[q.ID]).Seconds() + float64(lease.Granted))
		}
		for key := range view.LeaseKeys(state.LeaseID(q.ID)) {
			r.Keys = append(r.Keys, []byte(key))
		}
		return r, nil
	case *pb.LeaseLeasesRequest:
		r := &pb.LeaseLeasesResponse{}
		for lease := range view.Leases() {
			r.Leases = append(r.Leases, &pb.LeaseStatus{ID: int64(lease.ID)})
		}
		return r, nil
	case *pb.AuthStatusRequest:
		return &pb.AuthStatusResponse{}, nil
	case *pb.StatusRequest:
		return &pb.StatusResponse{Header: headerOf(view)}, nil
	}
	return nil, status.Errorf(codes.Unimplemented, "memstore: %T", request)
}

func headerOf(v *state.View) *pb.ResponseHeader {
	return &pb.ResponseHeader{Revision: int64(v.Revision)}
}

// Propose applies a command that no call of the store causes, and returns its response or its refusal.
func (s *Store) Propose(c state.Command) (proto.Message, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.applyCommand(c)
}

// View returns the current state.
func (s *Store) View() *state.View { return s.machine.View() }

// apply requires mu.
func (s *Store) apply(kind state.Kind, request proto.Message) (proto.Message, error) {
	return s.applyCommand(state.Command{Kind: kind, Request: request})
}

func (s *Store) applyCommand(c state.Command) (proto.Message, error) {
	command, err := c.Append(nil)
	if err != nil {
		return nil, err
	}
	outcomes, err := s.machine.Apply(
		[]state.Entry{{Index: s.machine.View().Index + 1, Term: 1, Commands: [][]byte{command}, NeedsOutcomes: true}})
	if err != nil {
		return nil, err
	}
	if outcomes[0].Refusal != nil {
		return nil, outcomes[0].Refusal
	}
	for _, change := range outcomes[0].Leases {
		if change.Gone {
			s.mu.expiry[int64(change.ID)].Stop()
			delete(s.mu.expiry, int64(change.ID))
		} else {
			s.startTTL(change.Lease)
		}
	}
	s.mu.changed.Broadcast()
	return outcomes[0].Response, nil
}

// startTTL makes a lease expire after its TTL from now. It requires mu.
func (s *Store) startTTL(lease state.Lease) {
	id := int64(lease.ID)
	if earlier := s.mu.expiry[id]; earlier != nil {
		earlier.Stop()
	}
	var timer *time.Timer
	timer = time.AfterFunc(time.Duration(lease.Granted)*time.Second, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.mu.expiry[id] != timer {
			return // renewed or revoked meanwhile
		}
		if _, err := s.apply(state.LeaseRevoke, &pb.LeaseRevokeRequest{ID: id}); err != nil {
			s.t.Errorf("memstore: expire lease %x: %v", id, err)
		}
	})
	s.mu.expiry[id], s.mu.renewed[id] = timer, time.Now()
}
