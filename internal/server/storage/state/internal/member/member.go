// Package member stores the members of the cluster with their names and URLs. Raft's
// configuration, which contains the voters, is stored apart from it. The ids of removed members
// are kept, since no id is used twice.
//
// MB1: a set never changes; a change returns another set.
package member

import (
	"encoding/binary"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// ID identifies a member. No id is used twice.
type ID uint64

// Member is one member of the cluster.
type Member struct {
	ID         ID
	Name       string // empty until the member has started
	PeerURLs   []string
	ClientURLs []string
	Learner    bool
	Witness    bool // it has a vote and the log, but no data
	Replica    bool // a learner that serves clients and is never promoted
}

// Set contains the members of a cluster and the ids of removed ones. The nil set is empty.
type Set struct {
	members []Member // in the order of their ids
	removed []ID     // ascending
}

// Rows receives changes of the table.
type Rows interface {
	Set(key, value []byte)
	Delete(key []byte)
}

// All returns the members in the order of their ids. The caller must not change them.
func (s *Set) All() []Member {
	if s == nil {
		return nil
	}
	return s.members
}

func (s *Set) find(id ID) (int, bool) {
	return slices.BinarySearchFunc(s.All(), id, func(m Member, id ID) int {
		if m.ID < id {
			return -1
		}
		return int(min(m.ID-id, 1))
	})
}

// Find returns the member with an id.
func (s *Set) Find(id ID) (Member, bool) {
	i, ok := s.find(id)
	if !ok {
		return Member{}, false
	}
	return s.members[i], true
}

// Removed returns the ids of former members in order. The caller must not change them.
func (s *Set) Removed() []ID {
	if s == nil {
		return nil
	}
	return s.removed
}

// WasRemoved reports whether an id is that of a former member.
func (s *Set) WasRemoved(id ID) bool {
	_, ok := slices.BinarySearch(s.Removed(), id)
	return ok
}

// FindByPeerURL returns a member that has one of the peer URLs and is not except.
func (s *Set) FindByPeerURL(peerURLs []string, except ID) (Member, bool) {
	for _, m := range s.All() {
		if m.ID != except && slices.ContainsFunc(peerURLs, func(u string) bool { return slices.Contains(m.PeerURLs, u) }) {
			return m, true
		}
	}
	return Member{}, false
}

// Put adds or replaces a member.
func (s *Set) Put(rows Rows, m Member) *Set {
	value, err := proto.MarshalOptions{Deterministic: true}.Marshal(m.Message())
	if err != nil {
		panic(fmt.Sprintf("member: encode: %v", err)) // only invalid UTF-8 fails, and that was refused
	}
	rows.Set(key(m.ID), value)
	return s.with(m)
}

// Remove removes a member. Its row remains, with an empty value.
func (s *Set) Remove(rows Rows, id ID) *Set {
	rows.Set(key(id), nil)
	return s.without(id)
}

func (s *Set) with(m Member) *Set {
	i, ok := s.find(m.ID)
	next := slices.Clone(s.All())
	if ok {
		next[i] = m
	} else {
		next = slices.Insert(next, i, m)
	}
	return &Set{next, s.Removed()}
}

func (s *Set) without(id ID) *Set {
	next := &Set{slices.Clone(s.All()), slices.Clone(s.Removed())}
	if i, ok := s.find(id); ok {
		next.members = slices.Delete(next.members, i, i+1)
	}
	i, _ := slices.BinarySearch(next.removed, id)
	next.removed = slices.Insert(next.removed, i, id)
	return next
}

func key(id ID) []byte {
	return binary.BigEndian.AppendUint64([]byte{table.Members}, uint64(id))
}

// Load reads the members from a table.
func Load(r table.Reader) (*Set, error) {
	var s *Set
	var failed error
	err := r.Scan([]byte{table.Members}, []byte{table.Members + 1}, func(key, value []byte) bool {
		if len(value) == 0 && len(key) == 1+8 {
			s = s.without(ID(binary.BigEndian.Uint64(key[1:])))
			return true
		}
		var m pb.Member
		if failed = proto.Unmarshal(value, &m); failed != nil {
			failed = fmt.Errorf("member: decode %x: %w", key, failed)
			return false
		}
		s = s.with(Member{
			ID: ID(m.ID), Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs,
			Learner: m.IsLearner, Witness: commandpb.IsWitness(&m), Replica: commandpb.IsReplica(&m),
		})
		return true
	})
	if err == nil {
		err = failed
	}
	return s, err
}

// Message returns the member as a message of the API.
func (m Member) Message() *pb.Member {
	message := &pb.Member{ID: uint64(m.ID), Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, IsLearner: m.Learner}
	switch {
	case m.Witness:
		commandpb.MarkWitness(message)
	case m.Replica:
		commandpb.MarkReplica(message)
	}
	return message
}
