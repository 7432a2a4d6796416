package state

import (
	"errors"
	"slices"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// A cluster gets its history ID (see package lineage) in two steps.
//
// The format is raised only once all members have started, and a cluster that is bootstrapped a second time
// typically lacks one. So the ID cannot wait for historyFormat: the first Publish of a cluster proposes it, in any
// format (see publish.go). Earlier versions ignore it, so it is not part of the checksum, and a member may not know
// it. But all members that know it agree, because they agree on which Publish was the first.
//
// From historyFormat on, SetHistory confirms the ID, or assigns one to a cluster that has none. After that all
// members have it.

// lineageKey is the row of the lineage: 1 if it is confirmed, else 0 | the encoded lineage.
var lineageKey = []byte{table.Meta, 'h'}

// followedHistoryKey is the row of View.FollowedHistory.
var followedHistoryKey = []byte{table.Meta, 'g'}

func appendLineage(dst []byte, l lineage.Lineage, confirmed bool) []byte {
	return l.Append(appendFlag(dst, confirmed))
}

func parseLineage(b []byte) (l lineage.Lineage, confirmed bool, err error) {
	if len(b) > 0 && b[0] <= 1 {
		if l, err = lineage.Parse(b[1:]); err == nil {
			return l, b[0] == 1, nil
		}
	}
	return l, false, errors.New("state: damaged history ID")
}

func appendFlag(dst []byte, set bool) []byte {
	if set {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// Published reports whether any member has published itself since the cluster was bootstrapped or restored.
func (v *View) Published() bool {
	return len(v.RemovedMembers()) > 0 || slices.ContainsFunc(v.Members(), func(m Member) bool { return m.Name != "" })
}

// proposeHistory records the ID that the first Publish of a cluster contains.
func (b *batch) proposeHistory(l lineage.Lineage) {
	if l.ID.IsZero() || b.next.Published() || !b.next.Lineage.ID.IsZero() {
		return
	}
	b.next.Lineage.ID = l.ID
	if l.Origin == lineage.Restored { // an earlier version restored the data without recording the origin
		b.next.Lineage.Origin = l.Origin
	}
	b.rows.batch.Set(lineageKey, appendLineage(nil, b.next.Lineage, false))
}

// HistoryRequest is the request of SetHistory. It is encoded as the two IDs and the origin.
type HistoryRequest struct {
	ID lineage.ID

	// Replaces is zero to confirm the first ID of a cluster. Otherwise it is the confirmed ID, which becomes an
	// ancestor. That requires a cluster of one member: any other member would take the new ID for that of a
	// foreign cluster.
	Replaces lineage.ID

	// Origin is part of the request because the members may not agree on it before.
	Origin lineage.Origin
}

// Append appends the encoded request.
func (q HistoryRequest) Append(dst []byte) []byte {
	return append(append(append(dst, q.ID[:]...), q.Replaces[:]...), byte(q.Origin))
}

func (b *batch) setHistory(encoded []byte) (Outcome, error) {
	const idBytes = len(lineage.ID{})
	if len(encoded) != 2*idBytes+1 || lineage.ID(encoded).IsZero() {
		return refuse(fault.Malformed), nil
	}
	q := HistoryRequest{lineage.ID(encoded), lineage.ID(encoded[idBytes:]), lineage.Origin(encoded[2*idBytes])}
	v, renews := b.next, !q.Replaces.IsZero()
	invalidRenewal := renews && (q.Replaces != v.Lineage.ID || len(v.Members()) != 1)
	if renews != v.LineageConfirmed || invalidRenewal {
		return refuse(fault.NotCapable), nil
	}

	if renews {
		v.Lineage = v.Lineage.Fork(int64(b.keys.Revision()))
	}
	v.Lineage.ID, v.Lineage.Origin, v.LineageConfirmed = q.ID, q.Origin, true
	b.rows.Set(lineageKey, appendLineage(nil, v.Lineage, true))

	return Outcome{}, nil
}

func (b *batch) followHistory(encoded []byte) (Outcome, error) {
	if len(encoded) != len(lineage.ID{}) {
		return refuse(fault.Malformed), nil
	}

	b.next.FollowedHistory = lineage.ID(encoded)
	b.rows.Set(followedHistoryKey, encoded)

	return Outcome{}, nil
}

// Continue records that the loaded data come from a lineage. The new cluster gets an ID of its own when it starts,
// with that lineage as its ancestor up to the revision that is loaded now. So Continue comes after the last record,
// and before Skip or Compact raise the revision beyond that of the source. A later call replaces an earlier one.
func (l *Loader) Continue(from lineage.Lineage) error {
	b, err := l.begin()
	if err == nil {
		b.fork(from, l.Revision())
	}
	return err
}

func (b *batch) fork(from lineage.Lineage, at Revision) {
	b.next.Lineage = from.Fork(int64(at))
	b.rows.batch.Set(lineageKey, appendLineage(nil, b.next.Lineage, false))
}
