package v3

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/api/record"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// NewCluster returns the cluster service for callers in this process, whose context
// contains the principal.
func NewCluster(o Options, g *gate.Gate, b Backend) pb.ClusterServer {
	return cluster{server: &server{options: o, gate: g, backend: b}}
}

// Members serves requests of other members that join the cluster and become voters.
// Their principal is the cluster: a host that has the credentials for the peer port
// is trusted with all data. Changes that endanger the quorum are refused as they are
// to clients.
type Members struct{ cluster cluster }

// NewMembers returns the Members of a backend.
func NewMembers(o Options, g *gate.Gate, b Backend) Members {
	return Members{cluster{server: &server{options: o, gate: g, backend: b}}}
}

// Add adds a learner with peer URLs, which has called from an address. A member with the
// same URLs that has never started is the one that joins: the response to its first request
// was lost.
func (m Members) Add(ctx context.Context, from string, addresses []string) (added state.Member, err error) {
	return m.addAs(ctx, from, addresses, state.MemberAdd)
}

// AddWitness is like Add, but adds a witness.
func (m Members) AddWitness(ctx context.Context, from string, addresses []string) (added state.Member, err error) {
	return m.addAs(ctx, from, addresses, state.WitnessAdd)
}

// AddReplica is like Add, but adds a read replica.
func (m Members) AddReplica(ctx context.Context, from string, addresses []string) (added state.Member, err error) {
	return m.addAs(ctx, from, addresses, state.ReplicaAdd)
}

func (m Members) addAs(
	ctx context.Context, from string, addresses []string, kind state.Kind,
) (added state.Member, err error) {
	began := time.Now()
	defer func() {
		m.record(pb.Cluster_MemberAdd_FullMethodName, began, from, &pb.MemberAddRequest{PeerURLs: addresses, IsLearner: true}, err)
	}()
	return m.add(ctx, addresses, kind)
}

func (m Members) add(ctx context.Context, addresses []string, kind state.Kind) (state.Member, error) {
	ctx = gate.WithPrincipal(ctx, state.Cluster)
	urls, err := m.cluster.peerURLs(addresses)
	if err != nil {
		return state.Member{}, err
	}
	wanted := state.Member{
		PeerURLs: urls, Learner: true, Witness: kind == state.WitnessAdd, Replica: kind == state.ReplicaAdd,
	}
	if known, ok, err := m.unstarted(ctx, wanted); ok || err != nil {
		return known, err
	}
	added, err := m.cluster.add(ctx, kind, urls, true)
	if fault.Of(err) == fault.PeerURLExists {
		// Its first request may have been committed in the meantime.
		if known, ok, err := m.unstarted(ctx, wanted); ok || err != nil {
			return known, err
		}
	}
	if err != nil {
		return state.Member{}, err
	}
	wanted.ID = state.MemberID(added.Member.ID)
	return wanted, nil
}

// unstarted returns the member that has the URLs and the role of wanted, and has never started.
func (m Members) unstarted(ctx context.Context, wanted state.Member) (found state.Member, ok bool, err error) {
	view, err := m.cluster.gate.Reads.View(ctx, true)
	if err != nil {
		return found, false, err
	}
	for _, one := range view.Members() {
		if one.Name == "" && one.Witness == wanted.Witness && one.Replica == wanted.Replica &&
			slices.Equal(slices.Sorted(slices.Values(one.PeerURLs)), wanted.PeerURLs) {
			return one, true, nil
		}
	}
	return found, false, nil
}

// CheckCopied returns an error while the cluster is a standby that may lack the users of its source.
func (m Members) CheckCopied() error { return m.cluster.gate.Admission.CheckCopied() }

// Running reports whether a member is this one or is connected to it.
func (m Members) Running(id state.MemberID) bool {
	b := m.cluster.backend
	return id == b.Status().Member || !b.ReachableSince(id).IsZero()
}

// Remove removes a member at the request of a server that takes its place.
func (m Members) Remove(ctx context.Context, from string, id state.MemberID) error {
	began, r := time.Now(), &pb.MemberRemoveRequest{ID: uint64(id)}
	err := m.cluster.health().mayReplace(id)
	if err == nil {
		_, err = m.cluster.MemberRemove(gate.WithPrincipal(ctx, state.Cluster), r)
	}
	m.record(pb.Cluster_MemberRemove_FullMethodName, began, from, r, err)
	return err
}

// Promote makes a learner a voter if it has caught up with the leader.
func (m Members) Promote(ctx context.Context, id state.MemberID) error {
	began := time.Now()
	_, err := m.cluster.promote(gate.WithPrincipal(ctx, state.Cluster), id)
	if err == nil { // failures are not audited: the member retries until it has caught up
		m.record(pb.Cluster_MemberPromote_FullMethodName, began, "", &pb.MemberPromoteRequest{ID: uint64(id)}, nil)
	}
	return err
}

// RecordJoinToken records that a host has used a join token to request the cluster's CA, which
// grants full access. err is why the request was refused, or nil.
func (m Members) RecordJoinToken(began time.Time, from string, err error) {
	if err != nil {
		err = status.Error(codes.PermissionDenied, err.Error())
	}
	m.record("POST /authority", began, from, nil, err)
}

func (m Members) record(call string, began time.Time, from string, request any, err error) {
	if audit := m.cluster.gate.Audit; audit.Records(false, err) {
		audit.Record(&record.Entry{
			Call: call, Began: began, Took: time.Since(began), From: gate.TextAddress(from), By: gate.ByMember, Request: request,
			Result: status.Code(gate.StatusOf(err)).String(), Refusal: fault.Of(err),
		})
	}
}
