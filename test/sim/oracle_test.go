//go:build process

package sim

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// oracle records each entry when the first member applies it, and applies it to
// the model. Every member must have the same entries, outcomes and state.
type oracle struct {
	w       *world
	genesis state.Genesis
	entries []entry // from index 2 on
	model   *model
	first   *membership   // before all entries
	voters  *pb.ConfState // raft's configuration
	sums    map[state.Index]uint64
	indexes map[uint64]uint64       // by operation
	leases  map[int64]*leaseHistory // the newest lease with each id
}

type entry struct {
	term          uint64
	commands      [][]byte
	configuration []byte
	responses     []string
	members       *membership
	accounts      *accounts
	revision      int64 // after the entry
	compacted     int64
}

// membership contains the members at an index.
type membership struct {
	text             string // everything about them
	voters, learners []uint64
	removed          []uint64
}

func newOracle(w *world) *oracle {
	o := &oracle{w: w, model: newModel(w.voters, w.initialWitness), sums: map[state.Index]uint64{}, indexes: map[uint64]uint64{}, leases: map[int64]*leaseHistory{}, voters: &pb.ConfState{}}
	o.genesis = state.Genesis{Cluster: cluster, Format: 1 + uint32(w.seed%state.Format), Index: 1, Term: 1}
	if w.secured || w.initialWitness != 0 {
		o.genesis.Format = state.Format
	}
	o.model.format = o.genesis.Format
	for _, one := range o.model.members {
		o.voters.Voters = append(o.voters.Voters, one.ID)
		o.genesis.Members = append(o.genesis.Members, state.Member{ID: state.MemberID(one.ID), PeerURLs: one.PeerURLs, Witness: one.ID == w.initialWitness})
	}
	o.genesis.Configuration = encode(o.w, o.voters)
	o.first = o.membership()
	return o
}

// membership returns the current members.
func (o *oracle) membership() *membership {
	ms := &membership{text: membersText(o.model.members), removed: slices.Clone(o.model.removed)}
	for _, one := range o.model.members {
		if one.IsLearner {
			ms.learners = append(ms.learners, one.ID)
		} else {
			ms.voters = append(ms.voters, one.ID)
		}
	}
	return ms
}

// membersAt returns the members at an index.
func (o *oracle) membersAt(index uint64) *membership {
	if index < 2 {
		return o.first
	}
	return o.entries[index-2].members
}

func encode(w *world, members *pb.ConfState) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(members)
	if err != nil {
		w.fail("encode membership: %v", err)
	}
	return b
}

func (o *oracle) last() uint64 { return uint64(len(o.entries)) + 1 }

func (o *oracle) voter(id uint64) bool   { return slices.Contains(o.membersAt(o.last()).voters, id) }
func (o *oracle) removed(id uint64) bool { return slices.Contains(o.model.removed, id) }
func (o *oracle) learner(id uint64) bool { return slices.Contains(o.membersAt(o.last()).learners, id) }

// applied checks the entries that a member has applied, and their outcomes.
func (o *oracle) applied(m *member, entries []replica.Entry, outcomes []state.Outcome) {
	w := o.w
	for _, e := range entries {
		mine := outcomes[:len(e.Commands)]
		outcomes = outcomes[len(e.Commands):]
		if w.follower != nil { // its model is the other cluster
			if e.Index > o.last() {
				o.entries = append(o.entries, entry{term: e.Term, members: o.first})
			}
			continue
		}
		if e.Index > o.last() {
			o.commit(m, e)
		}
		known := &o.entries[e.Index-2]
		same := known.term == e.Term && bytes.Equal(known.configuration, e.Configuration) &&
			slices.EqualFunc(known.commands, e.Commands, bytes.Equal)
		if !same {
			w.fail("%v applies at %d an entry of term %d with %d commands; another applied one of term %d with %d",
				m, e.Index, e.Term, len(e.Commands), known.term, len(known.commands))
		}
		for i, out := range mine {
			want := known.responses[i]
			got := outcomeText(out)
			if out.Response == nil && out.Change == nil && out.Refusal == nil && !e.NeedsResults {
				// Without a caller the outcome contains only the revision.
				got, want = got[strings.LastIndex(got, "@"):], want[strings.LastIndex(want, "@"):]
			}
			if got != want {
				w.fail("%v answers command %d of entry %d with\n%s\nexpected\n%s", m, i, e.Index, got, want)
			}
		}
	}
	o.checkView(m)
}

// commit adds a new entry to the log.
func (o *oracle) commit(m *member, e replica.Entry) {
	w := o.w
	if e.Index != o.last()+1 {
		w.fail("%v applies entry %d, but no member has applied the one before", m, e.Index)
	}
	if o.last() > 1 && len(o.entries) > 0 && e.Term < o.entries[len(o.entries)-1].term {
		w.fail("%v applies entry %d of term %d after one of term %d", m, e.Index, e.Term, o.entries[len(o.entries)-1].term)
	}
	n := entry{term: e.Term, configuration: bytes.Clone(e.Configuration)}
	changed, refused := false, false
	for _, command := range e.Commands {
		op := w.history[binary.BigEndian.Uint64(command)]
		if at, twice := o.indexes[op.id]; twice {
			w.fail("%v is in the log at %d and at %d", op, at, e.Index)
		}
		o.indexes[op.id] = e.Index
		op.index, op.at, op.position = e.Index, e.Term, len(o.indexes)
		if op.refused {
			w.fail("%v was answered with %v, but is executed", op, op.err)
		}
		if op.unknown {
			w.mark("unknown outcome, committed later")
		}
		if e.Index <= op.floor {
			w.fail("%v has index %d, but %d was acknowledged before it was called", op, e.Index, op.floor)
		}
		before := o.model.revision
		response := o.model.command(op, e.Term)
		if op.term != 0 && op.term != e.Term {
			w.mark("expiry by a former leader refused")
		} else if o.model.revision > before && (op.kind == opExpire || op.kind == opRevoke) {
			w.mark("lease removed with its keys")
		} else if o.model.revision > before && op.kind == opNodeExpire {
			w.mark("v2 key expired")
		}
		op.committed = response
		o.observeRefusal(op)
		if op.term == 0 || op.term == e.Term {
			o.observeLeases(op, o.model.refusal != nil)
		}
		if o.model.revision > before+1 && op.kind != opExpire && op.kind != opNodeExpire {
			w.fail("the model has used several revisions for one operation")
		}
		op.revision = o.model.revision
		op.changes = o.model.revision > before
		if op.kind >= opAdd {
			changed = true
			refused = refused || !strings.HasPrefix(response, "members")
		}
		n.commands = append(n.commands, bytes.Clone(command))
		n.responses = append(n.responses, response)
	}
	if len(e.Commands) > 1 {
		w.mark("several commands in an entry")
	}
	n.revision, n.compacted, n.accounts = o.model.revision, o.model.compacted, o.model.accounts
	before := o.membersAt(o.last())
	n.members = before
	if changed {
		n.members = o.membership()
	}
	o.entries = append(o.entries, n)
	switch {
	case e.Configuration != nil && !refused:
		o.setVoters(e.Configuration)
	case refused:
		w.mark("change of the members refused")
	}
	if changed {
		o.observeMembers(before, n.members)
	}
	same := slices.Equal(o.voters.GetVoters(), n.members.voters) &&
		slices.Equal(slices.Sorted(slices.Values(slices.Concat(o.voters.GetLearners(), o.voters.GetLearnersNext()))), n.members.learners)
	if !same {
		w.fail("at entry %d raft has the configuration %v, the members are%s", e.Index, o.voters, n.members.text)
	}
	w.note("commit", e.Index, e.Term, uint64(o.model.revision))
}

// setVoters sets raft's configuration.
func (o *oracle) setVoters(b []byte) {
	w := o.w
	o.voters = &pb.ConfState{}
	if err := proto.Unmarshal(b, o.voters); err != nil {
		w.fail("membership: %v", err)
	}
	slices.Sort(o.voters.Voters)
	if len(o.voters.GetVotersOutgoing()) > 0 {
		w.mark("joint membership")
		if len(w.network.cut) > 0 {
			w.mark("joint membership while links are cut")
		}
	}
	w.note("membership", uint64(len(o.voters.GetVoters())), uint64(len(o.voters.GetLearners())), uint64(len(o.voters.GetVotersOutgoing())))
}

// observeMembers is called after a member change. It starts new members.
func (o *oracle) observeMembers(before, after *membership) {
	w := o.w
	for _, id := range before.voters {
		if slices.Contains(after.voters, id) {
			continue
		}
		w.mark("voter removed")
		leads := w.leaders[o.entries[len(o.entries)-1].term] == id
		if leads {
			w.mark("leader removed")
		}
		if len(before.voters) == 2 && leads {
			w.mark("leader removed from two voters")
		} else if len(before.voters) == 2 {
			w.mark("follower removed from two voters")
		}
		if w.member(id).diskLost {
			w.mark("member replaced")
		}
	}
	for _, id := range after.voters {
		if slices.Contains(before.learners, id) {
			w.mark("learner promoted")
		}
	}
	for _, id := range slices.Concat(after.voters, after.learners) {
		if w.member(id) == nil {
			m := w.addMember(id, false)
			w.after(time.Duration(w.fate.IntN(2000))*time.Millisecond, m.start)
		}
	}
}

// checkMembers checks the members in a member's state.
func (o *oracle) checkMembers(m *member) {
	w := o.w
	v := m.state.View()
	if m.known.view == nil || !m.known.view.SameMembers(v) {
		m.known.text, m.known.removed = membersText(v.MemberMessages()), nil
		for _, id := range v.RemovedMembers() {
			m.known.removed = append(m.known.removed, uint64(id))
		}
	}
	m.known.view = v
	want := o.membersAt(uint64(v.Index))
	if m.known.text != want.text || !slices.Equal(m.known.removed, want.removed) {
		w.fail("%v at index %d has the members%s, removed %v; expected%s, removed %v", m, v.Index, m.known.text, m.known.removed, want.text, want.removed)
	}
}

// checkVoters checks raft's configuration.
func (o *oracle) checkVoters(m *member, s *replica.Status) {
	if s.Applied < 2 || s.Applied < m.snapshotIndex {
		return // raft knows the membership of a snapshot before it is restored
	}
	want := o.membersAt(s.Applied)
	if !slices.Equal(s.Voters, want.voters) || len(s.Outgoing) == 0 && !slices.Equal(s.Learners, want.learners) {
		o.w.fail("%v at index %d: raft has voters %v, learners %v; the members are%s", m, s.Applied, s.Voters, s.Learners, want.text)
	}
}

// checkView checks the state of a member: at the same index, all members must be
// equal.
func (o *oracle) checkView(m *member) {
	w := o.w
	if m.witness {
		o.checkMembers(m)
		return
	}
	v := m.state.View()
	// Members compare these checksums with each other, and a difference raises an
	// alarm.
	for _, mark := range v.Checksums() {
		if sum, known := o.sums[mark.Index]; known && sum != mark.Checksum {
			w.fail("%v has checksum %x at index %d, another had %x", m, mark.Checksum, mark.Index, sum)
		}
		o.sums[mark.Index] = mark.Checksum
	}
	if w.follower != nil {
		return
	}
	o.checkMembers(m)
	o.checkUsers(m)
	w.note("applied", m.id, uint64(v.Index), v.Checksum)
	if v.Index == 1 {
		return
	}
	if uint64(v.Index) > o.last() {
		w.fail("%v is at index %d, committed is %d", m, v.Index, o.last())
	}
	e := o.entries[v.Index-2]
	if int64(v.Revision) != e.revision || int64(v.Compacted) != e.compacted {
		w.fail("%v is at revision %d, compacted %d, at index %d; expected %d and %d", m, v.Revision, v.Compacted, v.Index, e.revision, e.compacted)
	}
}

// checkFinalState compares the whole state of all members with the model.
func (o *oracle) checkFinalState() {
	w := o.w
	everything := newRange([]byte{0}, []byte{0})
	want := o.model.do(everything)
	for _, m := range w.withData() {
		got := readView(m, everything)
		if got != want {
			w.fail("%v holds\n%s\nexpected\n%s", m, got, want)
		}
		o.checkLeases(m)
		o.checkDeadlines(m)
	}
	for _, op := range w.history {
		op.checkAnsweredOnce()
		if op.unknown && op.index == 0 && op.kind != opRange && op.kind != opSerializable && op.kind != opKeepAlive {
			w.mark("unknown outcome, never committed")
		}
	}
}

// checkLeases compares a member's leases with those of the model, and their keys
// with the leases of the keys.
func (o *oracle) checkLeases(m *member) {
	v := m.state.View()
	var held []lease
	for one := range v.Leases() {
		held = append(held, lease{int64(one.ID), one.Granted, one.Remaining, one.Since})
		keys := slices.Collect(v.LeaseKeys(one.ID))
		var want []string
		o.model.span([]byte{0}, []byte{0}, o.model.revision, func(kv *mvccpb.KeyValue) {
			if kv.Lease == int64(one.ID) {
				want = append(want, string(kv.Key))
			}
		})
		if !slices.Equal(keys, want) {
			o.w.fail("%v has keys %v on lease %d, expected %v", m, keys, one.ID, want)
		}
	}
	var want []lease
	for _, l := range o.model.leases {
		want = append(want, *l)
	}
	if !slices.Equal(held, want) {
		o.w.fail("%v has the leases %v, expected %v", m, held, want)
	}
}
