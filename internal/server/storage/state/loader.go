package state

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/lease"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/tree"
)

// Record is one change of one key with all that the history stores of it: the revisions,
// the version and the lease of the key after the change.
type Record = mvcc.Record

// Loader fills an empty state machine with the state of another store. Keys keep their revisions,
// versions and leases, also if some revisions are missing.
//
//	l, err := machine.Load()
//	defer l.Close()
//	err = l.SetUsers(true, 7, users, roles) // if there are any
//	err = l.AddLease(lease)                 // for each lease, at any time
//	err = l.Add(&record)                    // for each record, in the order of (Revision, Sub)
//	err = l.Compact(revision)               // if the store was compacted
//	out, err := l.Apply(command)            // for requests in a log that is newer than the records
//	err = l.Finish(genesis)
//
// Add and Apply may alternate: a command gets the revision after that of the last record,
// and a record may have any revision above that of the last command. The caller may keep a
// Loader open for long, for example to follow another cluster: it needs memory only for what
// the state machine itself keeps in memory.
//
// After Finish the state machine is ready: Machine.Apply continues with the entry after
// Genesis.Index. Until then the index is 0, and neither Bootstrap nor another Loader accepts
// the state machine; after an error or a crash, its directory has to be deleted. The result is a
// function of the calls, so members that load the same have equal states.
//
// The methods must not be called concurrently, nor together with other methods that change
// the state machine. Once one of them fails, all others return its error.
type Loader struct {
	machine *Machine
	b       *batch // nil if nothing has changed since Commit
	failed  error

	// last is the position after which the next record has to come. If open is set, its
	// revision may get further records.
	last Position
	open bool

	// The first batch with records is a bulk batch, which writes them straight to the table's files and caches no
	// values. Commands could not read those, and a file for each later batch would be too small. So incremental is
	// set by the first command, or when that batch is committed.
	incremental bool

	holdsFormat bool
}

// HoldFormat makes Finish keep the format of the source, which it takes from Genesis.Format, instead of using the newest.
// Finish uses at least ServingFormat. Like any other cluster, the new one then raises its format only when all members
// support that and none holds it.
func (l *Loader) HoldFormat() { l.holdsFormat = true }

// loadBytes is the size of the batches that a Loader commits.
const loadBytes = 512 << 10

// Load returns a Loader for a state machine that has no state yet.
func (m *Machine) Load() (*Loader, error) {
	if m.broken != nil {
		return nil, m.broken
	}
	if err := m.checkEmpty(); err != nil {
		return nil, fmt.Errorf("state: load: %w", err)
	}
	return &Loader{machine: m}, nil
}

var errLoaderClosed = errors.New("state: load: the Loader is closed")

// begin returns the batch for the next change. It first commits the last one if that is
// large, but never a part of a revision.
func (l *Loader) begin() (*batch, error) {
	if l.b != nil && !l.open && l.b.rows.batch.Bytes() >= loadBytes {
		_ = l.Commit() // sets l.failed
	}
	if l.failed != nil {
		return nil, l.failed
	}
	if l.b == nil {
		l.b = l.newBatch()
		l.b.next.Format = Format
		l.b.unlimited = true
	}
	return l.b, nil
}

func (l *Loader) newBatch() *batch {
	if l.incremental {
		return l.machine.begin()
	}
	b := l.machine.beginWith(l.machine.View().core.table.BulkBatch())
	b.keys.Bulk()
	return b
}

// fail ends the loading with an error.
func (l *Loader) fail(err error) error {
	l.failed, l.open = fmt.Errorf("state: load: %w", err), false
	if l.b != nil {
		l.b.abandon()
		l.b = nil
	}
	return l.failed
}

// seal ends the revision of the last record.
func (l *Loader) seal() {
	if l.open {
		l.b.events = l.b.keys.Seal(l.b.events[:0])
		l.open, l.last.Sub = false, math.MaxInt32
	}
}

// Commit makes everything so far visible in Machine.View. The next record must have a new
// revision. The other methods call it now and then.
func (l *Loader) Commit() error {
	if l.failed != nil || l.b == nil {
		return l.failed
	}
	l.seal()
	l.failed = l.b.commit()
	l.b = nil
	l.incremental = l.incremental || l.last != Position{}
	return l.failed
}

// Close ends the loading, unless Finish has done that.
func (l *Loader) Close() {
	if l.failed == nil {
		_ = l.fail(errors.New("the Loader is closed"))
	}
}

// SetUsers sets all users and roles. revision is what etcd calls authRevision.
func (l *Loader) SetUsers(enabled bool, revision uint64, users []User, roles []Role) error {
	b, err := l.begin()
	if err != nil {
		return err
	}
	set, err := b.next.auth.Replace(enabled, auth.Revision(revision), users, roles)
	if err != nil {
		return l.fail(err)
	}
	set.Write(&b.rows, b.next.auth)
	b.next.auth = set
	return nil
}

// AddLease adds a lease or replaces it. Keys may be attached to it before.
func (l *Loader) AddLease(x Lease) error {
	b, err := l.begin()
	if err != nil {
		return err
	}
	if x.ID == 0 || x.Granted > lease.SecondsMax {
		return l.fail(fmt.Errorf("lease %x has an invalid id or a TTL of %d seconds", uint64(x.ID), x.Granted))
	}
	x.Since = 0 // it was an index of another cluster
	x.Granted = max(1, x.Granted)
	x.Remaining = min(max(0, x.Remaining), x.Granted)
	b.next.leases = b.next.leases.Put(&b.rows, x)
	return nil
}

// HasLease reports whether a lease was added, and not removed since.
func (l *Loader) HasLease(id LeaseID) bool {
	b, err := l.begin()
	return err == nil && b.next.leases.Has(id)
}

// RemoveLease removes a lease, if it exists. Unlike LeaseRevoke it deletes no keys: the
// other store has done that, and its deletions come as records.
func (l *Loader) RemoveLease(id LeaseID) error {
	b, err := l.begin()
	if err == nil && b.next.leases.Has(id) {
		b.next.leases = b.next.leases.Remove(&b.rows, id)
	}
	return err
}

// RevokeLeasesOf removes each lease that has a matching key, and deletes all its keys. If there are any, that takes one new
// revision, so it comes after Continue.
func (l *Loader) RevokeLeasesOf(matches func(key string) bool) error {
	l.seal()
	b, err := l.begin()
	if err != nil {
		return err
	}
	var ids []LeaseID
	var keys []string
	for x := range b.next.leases.All() {
		if attached := slices.Collect(b.next.leases.Keys(x.ID)); slices.ContainsFunc(attached, matches) {
			ids, keys = append(ids, x.ID), append(keys, attached...)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	deletion := Record{Revision: l.Revision() + 1}
	if err := l.SetAuthor(deletion.Revision, Author{}); err != nil {
		return err
	}
	for _, key := range keys {
		deletion.Key = []byte(key)
		if err := l.Add(&deletion); err != nil {
			return err
		}
		deletion.Sub++
	}
	for _, id := range ids {
		if err := l.RemoveLease(id); err != nil {
			return err
		}
	}
	return nil
}

// Add adds the next record. It does not keep its bytes.
func (l *Loader) Add(r *Record) error {
	if r.Revision != l.last.Main {
		l.seal()
	}
	b, err := l.begin()
	if err != nil {
		return err
	}
	if err := checkRecord(r, l.last); err != nil {
		return l.fail(fmt.Errorf("revision %d, change %d, key %.100q: %w", r.Revision, r.Sub, r.Key, err))
	}
	l.last, l.open = Position{Main: r.Revision, Sub: r.Sub}, true

	b.add(r)
	return nil
}

// add adds a change that another store has made.
func (b *batch) add(r *Record) {
	stored, was := b.keys.Add(*r)
	if was.Lease != r.Lease {
		b.next.leases = b.next.leases.Move(stored, LeaseID(was.Lease), LeaseID(r.Lease))
	}
	if was.Note != "" {
		b.next.deadlines = b.next.deadlines.Without(stored, was.Note)
	}
	if len(r.Note) > 0 && !r.Deleted() {
		b.next.deadlines = b.next.deadlines.With(stored, string(r.Note))
	}
}

const (
	revisionMax    = math.MaxInt64 / 2
	recordBytesMax = 1 << 30 // no client could read larger pairs
)

// checkRecord returns an error unless a record is valid and comes after the last one.
func checkRecord(r *Record, last Position) error {
	hasContent := len(r.Value) > 0 || r.Create != 0 || r.Lease != 0
	outOfRange := r.Version < 0 || r.Create < 1 || r.Create > r.Revision
	switch {
	case r.Revision < 1 || r.Revision > revisionMax || r.Sub < 0:
		return errors.New("the revision is out of range")
	case r.Revision < last.Main || (r.Revision == last.Main && r.Sub <= last.Sub):
		return fmt.Errorf("it comes after revision %d, change %d", last.Main, last.Sub)
	case len(r.Key) == 0:
		return errors.New("there is no key")
	case len(r.Key)+len(r.Value) > recordBytesMax:
		return errors.New("it is too large")
	case r.Deleted() && hasContent:
		return errors.New("a deletion has a value, a create revision or a lease")
	case !r.Deleted() && outOfRange:
		return fmt.Errorf("version %d or create revision %d is out of range", r.Version, r.Create)
	case len(r.Note) > 0:
		return tree.CheckNote(r.Note, r.Key)
	}
	return nil
}

// Skip raises the revision without a change, if it is lower. The next record has to come
// after it.
func (l *Loader) Skip(to Revision) error {
	l.seal()
	b, err := l.begin()
	if err != nil {
		return err
	}
	if to < 0 || to > revisionMax {
		return l.fail(fmt.Errorf("revision %d is out of range", to))
	}
	b.keys.Advance(max(to, b.keys.Revision()))
	l.last = Position{Main: b.keys.Revision(), Sub: math.MaxInt32}
	return nil
}

// SetTime adds the time of the revisions up to one, as Snapshot.Times yields it.
func (l *Loader) SetTime(until Revision, time int64) error {
	b, err := l.begin()
	if err != nil {
		return err
	}
	if until < 0 || until > revisionMax || time < 0 {
		return l.fail(fmt.Errorf("the time %d of revision %d is out of range", time, until))
	}
	set, err := b.next.timeline.Stamp(&b.rows, b.rows.batch, until, time, nil)
	if err != nil {
		return l.fail(err)
	}
	b.next.timeline = set
	return nil
}

// SetAuthor adds the author of the revisions from one on, as Snapshot.Authors yields it.
func (l *Loader) SetAuthor(since Revision, a Author) error {
	b, err := l.begin()
	if err != nil {
		return err
	}
	if since < 1 || since > revisionMax {
		return l.fail(fmt.Errorf("revision %d of an author is out of range", since))
	}
	if a != b.next.timeline.Author {
		b.next.timeline = b.next.timeline.Wrote(&b.rows, a, since-1)
	}
	return nil
}

// Revision returns the revision of the last change, which may still get more records.
func (l *Loader) Revision() Revision { return max(l.last.Main, l.machine.View().Revision) }

// Compact sets the compacted revision. It may be above that of the last record; the next
// record has to come after both.
func (l *Loader) Compact(at Revision) error {
	if err := l.Skip(at); err != nil {
		return err
	}
	if at < l.b.keys.Compacted() {
		return l.fail(fmt.Errorf("revision %d is compacted already", at))
	}
	l.b.keys.Compact(at)
	return nil
}

// Apply applies a command as Machine.Apply does, and returns its outcome without a response. The other store has accepted
// the command, so a transaction may have any cost, and may both delete and put a key. The command is not a log entry:
// the index remains 0.
func (l *Loader) Apply(c Command) (Outcome, error) {
	if !l.incremental {
		_ = l.Commit() // sets l.failed
		l.incremental = true
	}
	l.seal()
	b, err := l.begin()
	if err != nil {
		return Outcome{}, err
	}
	encoded, err := c.Append(nil)
	if err != nil {
		return Outcome{}, l.fail(err)
	}
	b.events = nil // the caller may keep the events
	out, err := b.command(encoded)
	b.events = nil
	if err != nil {
		return Outcome{}, l.fail(err)
	}
	out.Revision = b.keys.Revision()
	l.last = Position{Main: out.Revision, Sub: math.MaxInt32}
	return out, nil
}

// Finish adds the first state of the cluster and makes everything durable. The format is the newest one, unless
// HoldFormat was called. A key whose lease does not exist, which etcd permits, gets one that practically never ends:
// such keys do not expire in etcd either.
func (l *Loader) Finish(g Genesis) error {
	if err := l.addGenesis(g); err != nil {
		return err
	}
	if err := l.Commit(); err != nil {
		return err
	}
	l.failed = errLoaderClosed
	return l.machine.Flush()
}

// FinishOnDisk is Finish for a caller that will only close the state machine. It publishes no view, and so need not sort the
// keys, which saves a tenth of a restore.
func (l *Loader) FinishOnDisk(g Genesis) error {
	if err := l.addGenesis(g); err != nil {
		return err
	}
	b := l.b
	l.b, l.failed, l.machine.broken = nil, errLoaderClosed, errLoaderClosed
	if err := b.write(); err != nil {
		return err
	}
	b.abandon()
	return b.next.core.table.Flush()
}

func (l *Loader) addGenesis(g Genesis) error {
	l.seal()
	b, err := l.begin()
	if err != nil {
		return err
	}
	for id := range b.next.leases.Missing() {
		b.next.leases = b.next.leases.Put(&b.rows, Lease{ID: id, Granted: lease.SecondsMax})
	}
	// Revisions without a timestamp were made shortly after the last revision that has one, or at an unknown time.
	// Without this they would get the time of the first start.
	b.next.timeline, err = b.next.timeline.Stamp(&b.rows, b.rows.batch, b.keys.Revision(), 0, nil)
	if err != nil {
		return l.fail(err)
	}
	if b.next.Lineage.Origin != lineage.Restored {
		b.fork(lineage.Lineage{}, 0) // the source has no history ID
	}
	if l.holdsFormat {
		g.Format = min(max(g.Format, ServingFormat), Format)
	} else {
		g.Format = Format
	}
	b.writeGenesis(g)
	return nil
}
