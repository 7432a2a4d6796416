package state

import (
	"bytes"
	"math"
	"slices"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// A witness is a member that votes and has the log, but whose state machine contains only what
// a voter must know: the members, raft's configuration, the format and the history ID. It skips all other
// commands. So the outcome of a command that it applies must depend on nothing else.
// Whether a user may change the members is checked before the command is proposed, and its
// principal says so: all members refuse a command whose rights were never checked, whichever
// way it came into the log.

// CheckedOnce reports whether the rights of a principal are checked only before a command of this kind is proposed: by
// a view that is up to date. The command then has the principal Checked.
func (k Kind) CheckedOnce() bool { return kinds[k].witness == witnessApplies }

// checkedRevision is the revision of a principal whose rights were checked for the command. No token and no certificate
// has it. Up to the format 6, they are checked again, but no new password makes the principal invalid.
const checkedRevision = math.MaxUint64 - 1

// Checked returns the principal of a command that p may propose, as of a view that is up to date.
func (p Principal) Checked() Principal {
	if p != Cluster {
		p.Revision = checkedRevision
	}
	return p
}

func (p Principal) wasChecked() bool { return p == Cluster || p.Revision == checkedRevision }

// isWitnessRow reports whether a row of the table is part of the state of a witness.
func isWitnessRow(key []byte) bool {
	return key[0] == table.Members || slices.ContainsFunc([][]byte{identityKey, positionKey, configurationKey,
		lineageKey, runsKey}, func(k []byte) bool {
		return bytes.Equal(k, key)
	})
}

// Witness returns the witness of the cluster, if there is one.
func (v *View) Witness() (Member, bool) {
	all := v.Members()
	i := slices.IndexFunc(all, func(m Member) bool { return m.Witness })
	if i < 0 {
		return Member{}, false
	}
	return all[i], true
}

// addWitness adds a learner that becomes a witness. There is at most one: with two, a write
// could be committed by a majority in which a single member has its data.
func (b *batch) addWitness(q *commandpb.MemberAddRequest) (Outcome, error) {
	if _, exists := b.next.Witness(); exists {
		return refuse(fault.WitnessExists), nil
	}
	q.IsLearner, q.LearnersMax = true, nil
	return b.putNewMember(q, Member{Witness: true})
}

// keepsData reports whether a voter with data is left when a member is removed.
func (v *View) keepsData(without MemberID) bool {
	if _, exists := v.Witness(); !exists {
		return true
	}
	return slices.ContainsFunc(v.Members(), func(m Member) bool { return m.ID != without && !m.Learner && !m.Witness })
}
