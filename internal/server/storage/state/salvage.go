package state

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/lease"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// Loss describes what is missing from a table that Salvage has rebuilt.
type Loss struct {
	// Revisions are ranges in which changes are lost, first and last revision, in order.
	Revisions [][2]Revision

	// Unchecked is the revision up to which lost changes may be absent from Revisions, because
	// compaction leaves gaps too. 0: none.
	Unchecked Revision

	// Metadata is set if users, roles or leases may be lost.
	Metadata bool

	// Position is set if it is unknown which entries were applied. The index is 0 then.
	Position bool
}

// SalvagedLeaseSeconds is the TTL of a lease that is lost while keys are still attached to it.
const SalvagedLeaseSeconds = 3600

// MendTable re-creates the files in o.Dir that hold no data. It may guess wrong and yield an
// earlier state, so o.FS should keep the changes in memory.
func MendTable(o Options) error { return table.Mend(table.Options{FS: o.FS, Dir: o.Dir}) }

// RewindTable undoes the last flush or compaction of the table in o.Dir, and returns false if there is none. The
// table can be opened then only if its earlier files still exist. o.FS should keep the changes in memory.
func RewindTable(o Options) (bool, error) { return table.Rewind(table.Options{FS: o.FS, Dir: o.Dir}) }

// Salvage creates a state machine in the empty directory o.Dir from all rows that can be read in the
// damaged table in from, which it does not change.
func Salvage(o Options, from string) (*Machine, Loss, error) {
	splitKey := []byte{table.History}
	t, err := table.Open(table.Options{FS: o.FS, Dir: o.Dir, SplitKey: splitKey, NoCompactions: true, Broken: o.Broken})
	if err != nil {
		return nil, Loss{}, err
	}
	var loss Loss
	gaps, err := table.Salvage(table.Options{FS: o.FS, Dir: from, SplitKey: splitKey}, t)
	if err == nil {
		loss, err = completeSalvaged(t, gaps)
	}
	if err == nil {
		err = t.Flush()
	}
	if err = errors.Join(err, t.Close()); err != nil {
		return nil, loss, err
	}
	m, err := Open(o)
	return m, loss, err
}

// completeSalvaged finds out what a salvaged table lacks, and adds the rows without which it could
// not be opened.
func completeSalvaged(t table.Table, gaps []table.Gap) (loss Loss, err error) {
	at := appliedPosition{revision: 1, compacted: mvcc.NeverCompacted}
	for _, key := range [][]byte{identityKey, configurationKey, positionKey} {
		value, found, err := t.Get(key)
		if err == nil && found && slices.Equal(key, positionKey) {
			at, err = parsePosition(value)
		}
		if err != nil {
			return loss, err
		}
		loss.Position = loss.Position || !found
	}
	last, absent, leased, err := surveyHistory(t, at)
	if err != nil {
		return loss, err
	}
	if loss.Position && last == 1 {
		return loss, errors.New("state: the storage engine contains no readable keys")
	}

	b := t.Batch()
	defer b.Close()
	if loss.Position = loss.Position || last > at.revision; loss.Position {
		at.index, at.term, at.revision = 0, 0, max(last, at.revision)
		if len(absent) > 0 { // lost, or removed by a compaction whose record is lost
			at.compacted, absent = absent[len(absent)-1][1]+1, nil
			at.compacted = min(at.compacted, at.revision)
		}
		b.Set(positionKey, at.append(nil))
	}
	loss.Metadata, loss.Unchecked = loss.Position, max(at.compacted, 0)
	loss.addGaps(gaps, absent)
	for _, id := range leased {
		_, exists, err := lease.Read(t, id)
		if err != nil {
			return loss, err
		}
		if !exists {
			new(lease.Set).Put(b, Lease{ID: id, Granted: SalvagedLeaseSeconds})
		}
	}
	return loss, b.Commit()
}

// surveyHistory returns the last revision that has a record, the ranges of uncompacted revisions
// that have none, and the lease of each key that has one.
func surveyHistory(t table.Table, at appliedPosition) (
	last Revision, absent [][2]Revision, leased map[string]LeaseID, err error,
) {
	last, leased = 1, map[string]LeaseID{}
	skipTo := func(next Revision) {
		if from := max(last, at.compacted) + 1; from < next {
			absent = append(absent, [2]Revision{from, next - 1})
		}
	}
	err = mvcc.Records(t, 0, func(r *Record) bool {
		skipTo(r.Revision)
		last = r.Revision
		delete(leased, string(r.Key))
		if r.Lease != 0 {
			leased[string(r.Key)] = LeaseID(r.Lease)
		}
		return true
	})
	skipTo(at.revision + 1)
	return last, absent, leased, err
}

// addGaps sets Revisions to the absent ones and to those that unreadable blocks may belong to.
func (l *Loss) addGaps(gaps []table.Gap, absent [][2]Revision) {
	revision := func(key []byte) Revision { return Revision(binary.BigEndian.Uint64(key[1:])) }
	ranges := slices.Clone(absent)
	for _, g := range gaps {
		known := slices.DeleteFunc([][]byte{g.After, g.Before}, func(key []byte) bool { return key == nil })
		switch {
		case len(known) == 0: // a whole file
			l.Metadata = l.Metadata || len(absent) == 0
		case known[0][0] < table.History:
			l.Metadata = true
		default:
			ranges = append(ranges, [2]Revision{revision(known[0]), revision(known[len(known)-1])})
		}
	}
	slices.SortFunc(ranges, func(a, b [2]Revision) int { return cmp.Compare(a[0], b[0]) })
	for _, r := range ranges {
		if n := len(l.Revisions); n > 0 && r[0] <= l.Revisions[n-1][1]+1 {
			l.Revisions[n-1][1] = max(l.Revisions[n-1][1], r[1])
		} else {
			l.Revisions = append(l.Revisions, r)
		}
	}
}
