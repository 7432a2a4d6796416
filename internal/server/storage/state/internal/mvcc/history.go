package mvcc

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"iter"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// History yields the events of a span with revisions in [from, to], oldest first. The caller
// may keep their bytes. It never waits for the writer.
//
// It ends with an error if from is below the compacted revision, also if that changes
// meanwhile, or if the table cannot be read.
func (v View) History(span Span, from, to Revision) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		if from < v.Compacted {
			yield(Event{}, fault.Compacted)
			return
		}
		var failed error
		stopped := false
		lower := appendRowKey(nil, Position{from, 0})
		upper := appendRowKey(nil, Position{min(to, v.Revision) + 1, 0})
		err := v.store.rows.Scan(lower, upper, func(key, value []byte) bool {
			if Revision(v.store.floor.Load()) > from {
				failed = fault.Compacted
				return false
			}
			var r row
			var f pairMeta
			if r, failed = parseRow(key, value); failed != nil {
				return false
			}
			if f, failed = parsePair(r.pair); failed != nil {
				return false
			}
			if !span.Contains(f.key) {
				return true
			}
			pair := append(make([]byte, 0, len(r.pair)), r.pair...)
			e := Event{
				Revision: r.at.Main,
				Sub:      r.at.Sub,
				Deleted:  r.deleted,
				Key:      keyOf(pair, len(f.key)),
				Pair:     pair,
				Before:   r.before,
			}
			stopped = !yield(e, nil)
			return !stopped
		})
		if stopped {
			return
		}
		if err == nil {
			err = failed
		}
		if err == nil && Revision(v.store.floor.Load()) > from {
			err = fault.Compacted
		}
		if err != nil {
			yield(Event{}, err)
		}
	}
}

// Records calls visit for all changes in a table after a revision, in order, until it returns
// false. They may include changes that are compacted, but no sweep has removed yet. A record is
// valid until visit returns.
func Records(rows table.Reader, after Revision, visit func(*Record) bool) error {
	var failed error
	var c Record
	err := rows.Scan(appendRowKey(nil, Position{Main: after + 1}), []byte{table.History + 1}, func(key, value []byte) bool {
		var r row
		var f pairMeta
		if r, failed = parseRow(key, value); failed != nil {
			return false
		}
		if f, failed = parsePair(r.pair); failed != nil {
			return false
		}
		c = Record{
			Revision: r.at.Main, Sub: r.at.Sub, Key: f.key, Value: valueOf(r.pair, f.metaSize),
			Create: f.create, Version: f.number, Lease: f.lease, Note: r.note,
		}
		return visit(&c)
	})
	return cmp.Or(err, failed)
}

// Previous returns the pair that an event has replaced. It returns nil if the key did not
// exist, or if the pair is compacted.
func (v View) Previous(e Event) ([]byte, error) {
	if e.Before == (Position{}) || e.Revision <= v.Compacted {
		return nil, nil
	}
	if e.Previous != nil {
		return e.Previous, nil
	}
	var replaced *version
	if r := v.store.index.find(e.Key); r != nil {
		if x := v.store.visible(r, e.Before.Main); x != nil && x.at() == e.Before {
			if pair := x.cached(); pair != nil {
				return pair, nil
			}
			replaced = x
		}
	}
	key := appendRowKey(nil, e.Before)
	value, found, err := v.store.rows.ReadWritten(key, nil)
	if err != nil || !found { // not found: compacted since the view was taken
		return nil, err
	}
	r, err := parseRow(key, value)
	if err == nil && replaced != nil && len(r.pair) == int(replaced.size) {
		v.store.cachePair(replaced, r.pair) // all watchers of a recent event share one read
	}
	return r.pair, err
}

// ChangesFrom calls visit for the changes of one revision, in order and from a position on, until it returns false. It
// returns an error if the revision is not above the compacted one, also if that changes meanwhile. The bytes are valid
// until visit returns.
func (v View) ChangesFrom(from Position, visit func(sub int32, key []byte, deleted bool, note []byte) bool) error {
	at := from.Main
	if at <= v.Compacted {
		return fault.Compacted
	}
	var failed error
	err := v.store.rows.Scan(appendRowKey(nil, from), appendRowKey(nil, Position{at + 1, 0}), func(key, value []byte) bool {
		var r row
		var f pairMeta
		if r, failed = parseRow(key, value); failed != nil {
			return false
		}
		if f, failed = parsePair(r.pair); failed != nil {
			return false
		}
		return visit(r.at.Sub, f.key, r.deleted, r.note) && !r.single
	})
	if err == nil {
		err = failed
	}
	if err == nil && Revision(v.store.floor.Load()) >= at {
		err = fault.Compacted
	}
	return err
}

// HashPairs returns a hash of all pairs and notes at a revision; 0 is the view's own. It
// depends on nothing else, neither on later compactions nor on how far a sweep is. It reads
// the table and not the cache, since its purpose is to compare what members have stored.
func (v View) HashPairs(revision int64) (hash uint32, at Revision, err error) {
	return v.HashPairsUntil(func() error { return nil }, revision)
}

// HashPairsUntil is HashPairs, but ends when canceled returns an error.
func (v View) HashPairsUntil(canceled func() error, revision int64) (hash uint32, at Revision, err error) {
	var digest = xxhash.New()
	var head [8 + 4]byte
	at, err = v.scanRows(revision, func(r row, f pairMeta, newest bool) error {
		if !newest {
			return canceled()
		}
		binary.BigEndian.PutUint64(head[:], uint64(r.at.Main))
		binary.BigEndian.PutUint32(head[8:], uint32(r.at.Sub))
		digest.Write(head[:])
		digest.Write(r.note)
		digest.Write(r.pair)
		return canceled()
	})
	sum := digest.Sum64()
	return uint32(sum ^ sum>>32), at, err
}

// HashKV returns the hash that etcd computes for the history up to a revision; 0 is the
// view's own. It depends on the compacted revision, but not on how far a sweep is.
func (v View) HashKV(revision int64) (hash uint32, at Revision, err error) {
	return v.HashKVWith(revision, nil)
}

// HashKVWith is HashKV for an etcd that also has markers: rows with an empty key, which only raise the revision, and which
// this store does not keep. markers holds the key and value of each such row in etcd's database, by revision.
func (v View) HashKVWith(revision int64, markers map[Revision][]byte) (hash uint32, at Revision, err error) {
	// To etcd, the markers are versions of one key, so a compaction spares only the last.
	pending := slices.DeleteFunc(slices.Sorted(maps.Keys(markers)), func(r Revision) bool { return r > v.revisionAt(revision) })
	for len(pending) > 1 && pending[0] <= v.Compacted {
		pending = pending[1:]
	}
	table := crc32.MakeTable(crc32.Castagnoli)
	hash = crc32.Checksum([]byte("key"), table)
	addMarkersBefore := func(end Revision) {
		for ; len(pending) > 0 && pending[0] < end; pending = pending[1:] {
			hash = crc32.Update(hash, table, markers[pending[0]])
		}
	}
	any := len(pending) > 0 || v.count(Span{Key: []byte{0}, End: []byte{0}}, v.revisionAt(revision)) > 0
	var key, lease []byte
	at, err = v.scanRows(revision, func(r row, f pairMeta, newest bool) error {
		addMarkersBefore(r.at.Main)
		if r.at.Main <= v.Compacted {
			// etcd removes what is not visible at the compacted revision. If keys exist, it
			// also leaves out what was replaced since.
			if r.deleted || (any && !newest) {
				return nil
			}
			if !any && !v.visibleAt(r.at, f.key, v.Compacted) {
				return nil
			}
		}
		key = binary.BigEndian.AppendUint64(key[:0], uint64(r.at.Main))
		key = binary.BigEndian.AppendUint64(append(key, '_'), uint64(r.at.Sub))
		if r.deleted { // etcd stores only the key
			hash = crc32.Update(hash, table, append(key, 't'))
			hash = crc32.Update(hash, table, r.pair[:1+varintBytes(uint64(len(f.key)))+len(f.key)])
			return nil
		}
		// Here the lease precedes the value, and in etcd it follows.
		lease = appendField(lease[:0], tagLease, f.lease)
		hash = crc32.Update(hash, table, key)
		hash = crc32.Update(hash, table, r.pair[:f.metaSize-len(lease)])
		hash = crc32.Update(hash, table, r.pair[f.metaSize:])
		hash = crc32.Update(hash, table, lease)
		return nil
	})
	addMarkersBefore(at + 1)
	return hash, at, err
}

func (v View) revisionAt(revision int64) Revision {
	if revision > 0 {
		return Revision(revision)
	}
	return v.Revision
}

// scanRows calls visit for the history up to a revision, until it returns an error; 0 is the view's own.
// newest says that a row contains the pair that exists at this revision.
func (v View) scanRows(revision int64, visit func(r row, f pairMeta, newest bool) error) (at Revision, err error) {
	if f := v.Check(revision); f != nil {
		return 0, f
	}
	at = v.revisionAt(revision)
	var failed error
	err = v.store.rows.Scan(appendRowKey(nil, Position{}), appendRowKey(nil, Position{at + 1, 0}), func(key, value []byte) bool {
		var r row
		var f pairMeta
		if r, failed = parseRow(key, value); failed != nil {
			return false
		}
		if f, failed = parsePair(r.pair); failed != nil {
			return false
		}
		failed = visit(r, f, !r.deleted && v.visibleAt(r.at, f.key, at))
		return failed == nil
	})
	if err == nil {
		err = failed
	}
	if err == nil && Revision(v.store.floor.Load()) > at {
		err = ErrOvertaken
	}
	return at, err
}

// visibleAt reports whether the version of a key at a position is the newest one at a revision.
func (v View) visibleAt(p Position, key []byte, at Revision) bool {
	r := v.store.index.find(key)
	if r == nil {
		return false
	}
	x := v.store.visible(r, at)
	return x != nil && x.at() == p
}
