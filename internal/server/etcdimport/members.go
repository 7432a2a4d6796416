package etcdimport

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// etcdMember is a member in the JSON of etcd's database, log and peer port.
type etcdMember struct {
	ID         uint64   `json:"id"`
	Name       string   `json:"name,omitempty"`
	PeerURLs   []string `json:"peerURLs"`
	ClientURLs []string `json:"clientURLs,omitempty"`
	IsLearner  bool     `json:"isLearner,omitempty"`
}

func (m etcdMember) hasStarted() bool { return m.Name != "" }

func (m etcdMember) label() string { return cmp.Or(m.Name, hex(m.ID)) }

func (m etcdMember) state() state.Member {
	return state.Member{
		ID: state.MemberID(m.ID), Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, Learner: m.IsLearner,
	}
}

// membership has the members after the last entry of a log.
type membership struct {
	all     map[uint64]etcdMember
	removed map[uint64]bool

	// voters are those of each membership from the last entry that is known to be committed to the end of the log.
	voters [][]uint64
}

// Directories of the v2 store with a node for each member.
const (
	v2Members = "/0/members"
	v2Removed = "/0/removed_members"
)

// list returns the members in the order of their IDs.
func (m *membership) list() (members []etcdMember) {
	for _, id := range slices.Sorted(maps.Keys(m.all)) {
		members = append(members, m.all[id])
	}
	return members
}

func (m *membership) currentVoters() (ids []uint64) {
	for _, one := range m.list() {
		if !one.IsLearner {
			ids = append(ids, one.ID)
		}
	}
	return ids
}

// readMembership applies the log to the members of the newest snapshot of the v2 store. It starts with those of the
// database only if the log does not continue a snapshot, as in etcd 3.7: before 3.6, etcd does not read the members
// in its database, and after a restore they may be those of the former cluster.
func (s *source) readMembership(snapDir string) (*membership, error) {
	last := s.log.Last()
	snapshot, err := readV2Snapshot(snapDir, last)
	if err != nil {
		return nil, err
	}
	m := &membership{all: map[uint64]etcdMember{}, removed: map[uint64]bool{}}
	after := snapshot.after
	if after == last || (s.log.Has(after+1) && s.log.Has(last)) {
		err = m.addSnapshot(snapshot.Root)
	} else {
		after = s.facts.applied
		for _, one := range s.facts.members {
			m.all[one.ID] = one
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read the members in %s: %w", snapDir, err)
	}

	m.voters = [][]uint64{m.currentVoters()}
	for e, err := range s.log.EntriesBeside(s.facts.applied, after, last) {
		if err != nil {
			return nil, err
		}
		if err := m.apply(e, s.facts); err != nil {
			return nil, fmt.Errorf("entry %d of the log: %w", e.Index, err)
		}
		if e.Membership && e.Index <= max(s.log.Commit, s.facts.applied) {
			m.voters = nil
		}
		if e.Membership {
			m.voters = append(m.voters, m.currentVoters())
		}
	}
	return m, nil
}

// addSnapshot adds the members below a node of the v2 store, which may be nil.
func (m *membership) addSnapshot(n *v2Node) error {
	if n == nil {
		return nil
	}
	if id, err := strconv.ParseUint(path.Base(n.Path), 16, 64); err == nil && path.Dir(n.Path) == v2Removed {
		m.removed[id] = true
	}
	if id, ok := memberOfPath(n.Path); ok {
		return m.setAttributes(id, n.Value)
	}
	for _, child := range n.Children {
		if err := m.addSnapshot(child); err != nil {
			return err
		}
	}
	return nil
}

// memberOfPath returns the member whose attributes are at a path of the v2 store.
func memberOfPath(name string) (id uint64, ok bool) {
	dir := path.Dir(name)
	id, err := strconv.ParseUint(path.Base(dir), 16, 64)
	return id, err == nil && path.Dir(dir) == v2Members
}

// setAttributes sets those fields of a member that are in a JSON object.
func (m *membership) setAttributes(id uint64, object string) error {
	one := m.all[id]
	err := json.Unmarshal([]byte(object), &one)
	one.ID = id
	m.all[id] = one
	return err
}

// apply applies an entry if it changes the members, or publishes the name and the client URLs of one.
func (m *membership) apply(e etcdwal.Entry, database facts) error {
	if e.Membership {
		c, err := parseMemberChange(e.Data)
		if err == nil && (c.kind != addLearner || m.admitsLearner(c.member.ID, e.Index, database)) {
			m.change(c)
		}
		return err
	}
	if v2, ok := parseV2Request(e.Data); ok {
		if id, ok := memberOfPath(v2.path); ok && v2.method == "PUT" && m.has(id) {
			return m.setAttributes(id, v2.value)
		}
		return nil
	}

	const attributesField = 1301 // ClusterMemberAttrSet in InternalRaftRequest; other requests are not decoded
	publishes := false
	etcdfile.Fields(e.Data, func(f etcdfile.Field) { publishes = publishes || f.Number == attributesField })
	if !publishes {
		return nil
	}
	var q pb.InternalRaftRequest
	if err := proto.Unmarshal(e.Data, &q); err != nil {
		return err
	}
	set := q.GetClusterMemberAttrSet()
	if one, ok := m.all[set.GetMember_ID()]; ok {
		one.Name, one.ClientURLs = set.GetMemberAttributes().GetName(), set.GetMemberAttributes().GetClientUrls()
		m.all[one.ID] = one
	}
	return nil
}

// admitsLearner reports whether etcd had room for the learner that an entry adds. Since 3.6 that depends on a setting,
// so only the database can show that it had none.
func (m *membership) admitsLearner(id, index uint64, database facts) bool {
	if parseVersion(database.version).before(6) {
		return len(m.currentVoters()) == len(m.all)
	}
	stored := slices.ContainsFunc(database.members, func(one etcdMember) bool { return one.ID == id })
	return stored || index > database.applied
}

func (m *membership) has(id uint64) bool {
	_, ok := m.all[id]
	return ok
}

// change applies a change, unless etcd rejects it.
func (m *membership) change(c memberChange) {
	id := c.member.ID
	old, exists := m.all[id]
	addressTaken := slices.ContainsFunc(m.list(), func(other etcdMember) bool {
		return other.ID != id && slices.ContainsFunc(other.PeerURLs, func(u string) bool {
			return slices.Contains(c.member.PeerURLs, u)
		})
	})
	switch adds := c.kind == addVoter || c.kind == addLearner; {
	case m.removed[id]:
	case c.kind == removeMember && exists:
		delete(m.all, id)
		m.removed[id] = true
	case c.kind == updateMember && exists && !addressTaken:
		old.PeerURLs = c.member.PeerURLs
		m.all[id] = old
	case adds && c.promotes && exists:
		old.IsLearner = false
		m.all[id] = old
	case adds && !c.promotes && !exists && !addressTaken:
		m.all[id] = c.member
	}
}

// Kinds of memberChange, as Raft numbers them.
const (
	addVoter = iota
	removeMember
	updateMember
	addLearner
)

// memberChange is an entry that changes the members.
type memberChange struct {
	kind     uint64
	member   etcdMember // only the ID, unless it is added or updated
	promotes bool       // a learner becomes a voter
}

func parseMemberChange(entry []byte) (c memberChange, err error) {
	var id uint64
	var details []byte
	ok := etcdfile.Fields(entry, func(f etcdfile.Field) {
		switch f.Number {
		case 2:
			c.kind = f.Uint
		case 3:
			id = f.Uint
		case 4:
			details = f.Bytes
		}
	})
	if !ok || c.kind > addLearner {
		return c, errors.New("a change of the members cannot be read")
	}
	var decoded struct {
		etcdMember
		IsPromote bool
	}
	if c.kind != removeMember {
		if err := json.Unmarshal(details, &decoded); err != nil {
			return c, fmt.Errorf("a change of the members cannot be read: %w", err)
		}
	}
	c.member, c.promotes = decoded.etcdMember, decoded.IsPromote
	c.member.ID = id
	return c, nil
}
