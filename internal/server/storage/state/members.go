package state

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// Members returns the members in the order of their ids. The caller must not change
// them.
func (v *View) Members() []Member { return v.members.All() }

// Member returns the member with an id.
func (v *View) Member(id MemberID) (Member, bool) { return v.members.Find(id) }

// RemovedMembers returns the ids of former members. The caller must not change them.
func (v *View) RemovedMembers() []MemberID { return v.members.Removed() }

// Removed reports whether an id is that of a former member.
func (v *View) Removed(id MemberID) bool { return v.members.WasRemoved(id) }

// SameMembers reports whether two views have the same members. It may return false
// although they are equal.
func (v *View) SameMembers(other *View) bool { return v.members == other.members }

// MemberMessages returns the members as messages of the API.
func (v *View) MemberMessages() []*pb.Member {
	var out []*pb.Member
	for _, m := range v.members.All() {
		out = append(out, m.Message())
	}
	return out
}

// Learners returns the number of learners that may become voters. Read replicas are not among them.
func (v *View) Learners() (n uint64) {
	for _, m := range v.Members() {
		if m.Learner && !m.Replica {
			n++
		}
	}
	return n
}

// The commands below are checked against the state alone. Whether enough members are
// reachable for a change is checked before it is proposed.

// publish stores the name and the client URLs of a member that has started.
func (b *batch) publish(q *pb.Member) (Outcome, error) {
	m, ok := b.next.members.Find(MemberID(q.ID))
	if !ok {
		return refuse(fault.MemberNotFound), nil
	}

	b.recordRun(q)
	m.Name, m.ClientURLs = q.Name, q.ClientURLs
	b.next.members = b.next.members.Put(&b.rows, m)

	return Outcome{Response: &pb.MemberUpdateResponse{Header: header(0), Members: b.next.MemberMessages()}}, nil
}

func (b *batch) addMember(q *commandpb.MemberAddRequest) (Outcome, error) {
	return b.putNewMember(q, Member{})
}

// addReplica adds a learner that can never be promoted.
func (b *batch) addReplica(q *commandpb.MemberAddRequest) (Outcome, error) {
	q.IsLearner, q.LearnersMax = true, nil
	return b.putNewMember(q, Member{Replica: true})
}

// putNewMember completes m, which has only its role, and stores it.
func (b *batch) putNewMember(q *commandpb.MemberAddRequest, m Member) (Outcome, error) {
	id := MemberID(q.ID)
	if b.next.members.WasRemoved(id) {
		return refuse(fault.MemberNotFound), nil // no id is used twice
	}
	if _, ok := b.next.members.Find(id); ok || id == 0 {
		return refuse(fault.MemberExists), nil
	}
	if len(q.PeerURLs) == 0 {
		return refuse(fault.MemberURLs), nil
	}
	if _, taken := b.next.members.FindByPeerURL(q.PeerURLs, id); taken {
		return refuse(fault.PeerURLExists), nil
	}
	if q.IsLearner && q.LearnersMax != nil && b.next.Learners() >= *q.LearnersMax {
		return refuse(fault.TooManyLearners), nil
	}

	m.ID, m.PeerURLs, m.Learner = id, q.PeerURLs, q.IsLearner
	b.next.members = b.next.members.Put(&b.rows, m)

	return Outcome{Response: &pb.MemberAddResponse{Header: header(0), Member: m.Message(), Members: b.next.MemberMessages()}}, nil
}

func (b *batch) removeMember(q *pb.MemberRemoveRequest) (Outcome, error) {
	id := MemberID(q.ID)
	if _, ok := b.next.members.Find(id); !ok {
		return refuse(fault.MemberNotFound), nil
	}
	if !b.next.keepsData(id) {
		return refuse(fault.LastWithData), nil
	}

	b.next.members = b.next.members.Remove(&b.rows, id)
	b.next.alarms = b.next.alarms.ClearMember(&b.rows, q.ID) // the member will not clear them itself

	return Outcome{Response: &pb.MemberRemoveResponse{Header: header(0), Members: b.next.MemberMessages()}}, nil
}

// updateMember changes the peer URLs of a member. If the member itself says that it has moved there, it takes them
// over from the one that has had them.
func (b *batch) updateMember(q *pb.MemberUpdateRequest) (Outcome, error) {
	m, ok := b.next.members.Find(MemberID(q.ID))
	if !ok {
		return refuse(fault.MemberNotFound), nil
	}
	if len(q.PeerURLs) == 0 {
		return refuse(fault.MemberURLs), nil
	}
	other, taken := b.next.members.FindByPeerURL(q.PeerURLs, m.ID)
	moved := b.principal == Cluster // the member itself has reported a new address
	exchanged := moved && b.next.Format >= originsFormat && slices.Equal(other.PeerURLs, q.PeerURLs)
	if taken && !exchanged {
		return refuse(fault.PeerURLExists), nil
	}

	if taken {
		// The two members may have swapped hosts. If not, the other one is gone or will report its new address.
		other.PeerURLs = m.PeerURLs
		b.next.members = b.next.members.Put(&b.rows, other)
	}
	m.PeerURLs = q.PeerURLs
	b.next.members = b.next.members.Put(&b.rows, m)

	return Outcome{Response: &pb.MemberUpdateResponse{Header: header(0), Members: b.next.MemberMessages()}}, nil
}

// promoteMember makes a learner a voter.
func (b *batch) promoteMember(q *pb.MemberPromoteRequest) (Outcome, error) {
	m, ok := b.next.members.Find(MemberID(q.ID))
	if !ok {
		return refuse(fault.MemberNotFound), nil
	}
	if !m.Learner {
		return refuse(fault.NotLearner), nil
	}
	if m.Replica {
		return refuse(fault.ReplicaPromotion), nil
	}

	m.Learner = false
	b.next.members = b.next.members.Put(&b.rows, m)

	return Outcome{Response: &pb.MemberPromoteResponse{Header: header(0), Members: b.next.MemberMessages()}}, nil
}
