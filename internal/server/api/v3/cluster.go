package v3

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/netaddr"
)

// cluster responds with revision 0 in the headers: members are not part of the history
// of keys.
type cluster struct {
	pb.UnimplementedClusterServer
	*server
}

func (s cluster) MemberList(ctx context.Context, r *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	view, err := s.gate.Reads.View(ctx, r.Linearizable)
	if err != nil {
		return nil, err
	}
	return &pb.MemberListResponse{Header: s.header(0), Members: view.MemberMessages()}, nil
}

func (s cluster) MemberAdd(ctx context.Context, r *pb.MemberAddRequest) (*pb.MemberAddResponse, error) {
	urls, err := s.peerURLs(r.PeerURLs)
	if err != nil {
		return nil, err
	}
	return s.add(ctx, state.MemberAdd, urls, r.IsLearner)
}

// add adds a member. kind is MemberAdd for a voter or learner; WitnessAdd and ReplicaAdd always add a learner.
func (s cluster) add(ctx context.Context, kind state.Kind, urls []string, learner bool) (*pb.MemberAddResponse, error) {
	if kind == state.MemberAdd && learner && s.backend.View().Learners() >= uint64(s.gate.Requests().MaxLearners) {
		return nil, fault.TooManyLearners
	}
	if s.gate.Requests().StrictReconfigCheck && kind != state.ReplicaAdd { // a read replica never affects the quorum
		if err := s.health().mayAdd(learner); err != nil {
			return nil, err
		}
	}
	m, vote := &commandpb.MemberAddRequest{ID: newMemberID(), PeerURLs: urls, IsLearner: learner}, memberinfo.Voter
	if learner {
		vote = memberinfo.Learner
		m.LearnersMax = proto.Uint64(uint64(s.gate.Requests().MaxLearners)) // only MemberAdd checks it
	}
	return configure[*pb.MemberAddResponse](ctx, s.server, kind, m, memberinfo.Change{Member: state.MemberID(m.ID), Vote: vote})
}

func (s cluster) MemberRemove(ctx context.Context, r *pb.MemberRemoveRequest) (*pb.MemberRemoveResponse, error) {
	if err := s.permit(ctx, state.MemberRemove); err != nil {
		return nil, err
	}
	id := state.MemberID(r.ID)
	m, ok := s.backend.View().Member(id)
	if !ok {
		return nil, fault.MemberNotFound
	}
	if s.gate.Requests().StrictReconfigCheck && !m.Learner {
		if err := s.health().mayRemove(id); err != nil {
			return nil, err
		}
	}
	return configure[*pb.MemberRemoveResponse](ctx, s.server, state.MemberRemove, r, memberinfo.Change{Member: id, Vote: memberinfo.NoMember})
}

func (s cluster) MemberUpdate(ctx context.Context, r *pb.MemberUpdateRequest) (*pb.MemberUpdateResponse, error) {
	urls, err := s.peerURLs(r.PeerURLs)
	if err != nil {
		return nil, err
	}
	return propose[*pb.MemberUpdateResponse](ctx, s.server, state.MemberUpdate, &pb.MemberUpdateRequest{ID: r.ID, PeerURLs: urls})
}

func (s cluster) MemberPromote(ctx context.Context, r *pb.MemberPromoteRequest) (*pb.MemberPromoteResponse, error) {
	if err := s.permit(ctx, state.MemberPromote); err != nil {
		return nil, err
	}
	return s.promote(ctx, state.MemberID(r.ID))
}

func (s cluster) promote(ctx context.Context, id state.MemberID) (*pb.MemberPromoteResponse, error) {
	view, err := s.gate.Reads.View(ctx, true)
	if err != nil {
		return nil, err
	}
	switch m, ok := view.Member(id); {
	case !ok:
		return nil, fault.MemberNotFound
	case !m.Learner:
		return nil, fault.NotLearner
	case m.Replica:
		return nil, fault.ReplicaPromotion
	}
	if err := s.backend.CaughtUp(ctx, id); err != nil {
		return nil, err
	}
	if s.gate.Requests().StrictReconfigCheck {
		if err := s.health().mayPromote(); err != nil {
			return nil, err
		}
	}
	return configure[*pb.MemberPromoteResponse](ctx, s.server, state.MemberPromote, &pb.MemberPromoteRequest{ID: uint64(id)}, memberinfo.Change{Member: id, Vote: memberinfo.Voter})
}

// permit returns the refusal of a change that the client has no right to, so that it does not learn
// whether the member exists.
func (s cluster) permit(ctx context.Context, change state.Kind) error {
	return s.gate.Auth.Allow(ctx, func(a state.Access) error { return a.Command(state.Command{Kind: change}) })
}

// newMemberID returns a random ID, which no other member has ever had.
func newMemberID() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails
	return max(1, binary.BigEndian.Uint64(b[:]))
}

// peerURLs returns valid peer URLs, sorted.
func (s *server) peerURLs(texts []string) ([]string, error) {
	if len(texts) == 0 {
		return nil, fault.MemberURLs
	}
	var urls []string
	for _, text := range texts {
		text = strings.TrimSpace(text)
		u, err := url.Parse(text)
		if err != nil || u.Path != "" {
			return nil, fault.MemberURLs
		}
		switch u.Scheme {
		case "http", "https":
			if _, _, err := net.SplitHostPort(u.Host); err != nil {
				return nil, fault.MemberURLs
			}
			if u.Scheme == "http" && s.options.PeersUseTLS && !(s.options.LocalPeersClear && netaddr.OnlyLoopback(text)) {
				return nil, fault.MemberURLsClear
			}
		case "unix", "unixs":
		default:
			return nil, fault.MemberURLs
		}
		urls = append(urls, text)
	}
	slices.Sort(urls)
	return urls, nil
}

// settled is how long a connection must have lasted to be considered stable.
const settled = 5 * time.Second

// voter is a voting member as seen from this one.
type voter struct {
	id      state.MemberID
	started bool // it has published its name
	reached bool // it is reachable now
	settled bool // it has been reachable for at least the duration settled
}

// quorumHealth is all voters. It reports whether the cluster would still have a
// working quorum after a change of the members.
type quorumHealth []voter

func voters(view *state.View) []state.Member {
	return slices.DeleteFunc(slices.Clone(view.Members()), func(m state.Member) bool { return m.Learner })
}

func (s cluster) health() quorumHealth {
	var h quorumHealth
	own, now := s.backend.Status().Member, time.Now()
	for _, m := range voters(s.backend.View()) {
		v := voter{id: m.ID, started: m.Name != "", reached: true, settled: true}
		if m.ID != own {
			since := s.backend.ReachableSince(m.ID)
			v.reached = !since.IsZero()
			v.settled = v.reached && now.Sub(since) >= settled
		}
		h = append(h, v)
	}
	return h
}

func (h quorumHealth) count(is func(voter) bool) (n int) {
	for _, v := range h {
		if is(v) {
			n++
		}
	}
	return n
}

func isStarted(v voter) bool { return v.started }
func isSettled(v voter) bool { return v.settled }

func quorum(n int) int { return n/2 + 1 }

// mayAdd refuses a new member if the running voters are not a quorum once it is a
// voter too, as a learner will be later. A cluster of one member may always grow.
func (h quorumHealth) mayAdd(learner bool) error {
	after := len(h) + 1
	switch {
	case len(h) == 1:
		return nil
	case !learner && h.count(isStarted) < quorum(after):
		return fault.NotEnoughStarted
	case h.count(isSettled) < quorum(after):
		return fault.Unhealthy
	}
	return nil
}

// mayRemove refuses a removal if the running voters among the remaining ones would
// not form a quorum. For a voter that is unreachable it is enough that they have
// started once: its removal makes nothing worse.
func (h quorumHealth) mayRemove(id state.MemberID) error {
	after := len(h) - 1
	gone := slices.IndexFunc(h, func(v voter) bool { return v.id == id })
	rest := h
	if gone >= 0 {
		rest = slices.Delete(slices.Clone(h), gone, gone+1)
	}
	switch {
	case rest.count(isStarted) < quorum(after):
		return fault.NotEnoughStarted
	case gone >= 0 && !h[gone].reached:
		return nil
	case h.count(isSettled)-1 < quorum(after):
		return fault.Unhealthy
	}
	return nil
}

// mayReplace refuses the removal of a member whose place another server claims, unless this member has
// been connected to a majority of the others for a while. One that has just started reaches no other, and
// would mistake a running member for a lost one.
func (h quorumHealth) mayReplace(id state.MemberID) error {
	rest := slices.DeleteFunc(slices.Clone(h), func(v voter) bool { return v.id == id })
	if rest.count(isSettled) < quorum(len(rest)) {
		return fault.Unhealthy
	}
	return nil
}

// mayPromote refuses a new voter if the running voters, with the learner, are not a quorum.
func (h quorumHealth) mayPromote() error {
	if h.count(isStarted)+1 < quorum(len(h)+1) {
		return fault.NotEnoughStarted
	}
	return nil
}
