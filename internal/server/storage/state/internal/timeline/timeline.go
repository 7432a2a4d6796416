// Package timeline stores when revisions were made, by which users, and what happened to the cluster. It has no
// clock: the leader proposes the time about once a second while there are changes.
//
// M1: a set never changes; a change returns another set.
// M2: the times in the rows that the checksum covers never decrease; clock.go corrects them after a clock was set
// back. All revisions up to the one of a row were made before its time, or at an unknown one if it is 0.
// M3: an author is stored in a row once another author follows, at the last revision before that.
package timeline

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// EventsMax is the number of events that are kept.
const EventsMax = 100

// Author is the cause of a revision.
type Author struct {
	User    string // "" without authentication
	Expired bool   // keys were deleted because their lease or time has ended
}

// Set is the timeline up to one revision. The nil set is empty.
type Set struct {
	Time    int64         // the highest timestamp, in milliseconds since 1970; 0 if there is none
	Stamped mvcc.Revision // the revision of the newest timestamp
	Author  Author        // author of the newest revision

	// Reading is the leader's clock at the newest timestamp. It is below Time after a clock was set back.
	Reading   int64
	corrected bool // the table has rows of clock.go

	first  uint64 // number of the oldest event
	events []*commandpb.ClusterEvent
}

// Rows receives changes of the table.
type Rows interface {
	Set(key, value []byte)
	Delete(key []byte)
	DeleteRange(from, to []byte)
}

// The second byte of a key says what its row contains.
const (
	times   = 't' // time, by revision
	authors = 'a' // author, by revision
	events  = 'e' // commandpb.ClusterEvent, by number
)

var newestKey = []byte{table.Timeline, 'n'} // time 8 | revision of it 8 | author

func rowKey(kind byte, n uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{table.Timeline, kind}, n)
}

func (a Author) append(dst []byte) []byte {
	var flags byte
	if a.Expired {
		flags = 1
	}
	return append(append(dst, flags), a.User...)
}

func parseAuthor(b []byte) (Author, error) {
	if len(b) == 0 {
		return Author{}, errRow(b)
	}
	return Author{Expired: b[0] == 1, User: string(b[1:])}, nil
}

func errRow(b []byte) error { return fmt.Errorf("timeline: damaged row: %x", b) }

// Load reads the newest state of a table.
func Load(t table.Reader) (*Set, error) {
	s := new(Set)
	b, found, err := t.Get(newestKey)
	if err != nil || !found {
		return s, err
	}
	if len(b) < 17 {
		return nil, errRow(b)
	}
	s.Time, s.Stamped = int64(binary.BigEndian.Uint64(b)), mvcc.Revision(binary.BigEndian.Uint64(b[8:]))
	if s.Author, err = parseAuthor(b[16:]); err != nil {
		return nil, err
	}
	if err := s.loadReading(t); err != nil {
		return nil, err
	}
	var damaged error
	err = t.Scan(rowKey(events, 0), []byte{table.Timeline, events + 1}, func(key, value []byte) bool {
		e := new(commandpb.ClusterEvent)
		if len(key) != 10 || proto.Unmarshal(value, e) != nil {
			damaged = errRow(value)
			return false
		}
		if len(s.events) == 0 {
			s.first = binary.BigEndian.Uint64(key[2:])
		}
		s.events = append(s.events, e)
		return true
	})
	if err == nil {
		err = damaged
	}
	return s, err
}

func (s *Set) orEmpty() Set {
	if s == nil {
		return Set{}
	}
	return *s
}

func (s *Set) write(rows Rows) *Set {
	b := binary.BigEndian.AppendUint64(nil, uint64(s.Time))
	b = binary.BigEndian.AppendUint64(b, uint64(s.Stamped))
	rows.Set(newestKey, s.Author.append(b))
	return s
}

// Stamp records that all revisions up to one were made before a time. unchecked receives the rows that are not part of
// the checksum.
func (s *Set) Stamp(
	rows, unchecked Rows, revision mvcc.Revision, time int64, happened []*commandpb.ClusterEvent,
) (*Set, error) {
	next := s.orEmpty()
	next.Time = max(next.Time, time)
	next.recordReading(unchecked, revision, time)
	if revision > next.Stamped {
		next.Stamped = revision
		rows.Set(rowKey(times, uint64(revision)), binary.BigEndian.AppendUint64(nil, uint64(next.Time)))
	}
	for _, e := range happened {
		b, err := proto.MarshalOptions{Deterministic: true}.Marshal(e)
		if err != nil {
			return nil, fmt.Errorf("timeline: encode event: %w", err)
		}
		rows.Set(rowKey(events, next.first+uint64(len(next.events))), b)
		next.events = append(slices.Clip(next.events), e)
		if len(next.events) > EventsMax {
			rows.Delete(rowKey(events, next.first))
			next.first++
			next.events = next.events[1:]
		}
	}
	return next.write(rows), nil
}

// Wrote records that a is the author of the revisions after last, which is the previous author's final revision.
func (s *Set) Wrote(rows Rows, a Author, last mvcc.Revision) *Set {
	next := s.orEmpty()
	rows.Set(rowKey(authors, uint64(last)), next.Author.append(nil))
	next.Author = a
	return next.write(rows)
}

// Compact removes what concerns only revisions below the given one.
func (s *Set) Compact(rows, unchecked Rows, at mvcc.Revision) {
	for _, kind := range []byte{times, authors} {
		rows.DeleteRange(rowKey(kind, 0), rowKey(kind, uint64(max(at, 0))))
	}
	if s.orEmpty().corrected {
		for _, kind := range []byte{readings, setbacks} {
			unchecked.DeleteRange(rowKey(kind, 0), rowKey(kind, uint64(max(at, 0))))
		}
	}
}

// Events returns what happened to the cluster, oldest first. The caller must not change it.
func (s *Set) Events() []*commandpb.ClusterEvent { return s.orEmpty().events }

// firstRow returns the first row of a kind from a revision on, or 0 if there is none.
func firstRow(t table.Reader, kind byte, from mvcc.Revision) (at mvcc.Revision, value []byte, err error) {
	err = t.Scan(rowKey(kind, uint64(max(from, 0))), []byte{table.Timeline, kind + 1}, func(key, b []byte) bool {
		at, value = mvcc.Revision(binary.BigEndian.Uint64(key[2:])), slices.Clone(b)
		return false
	})
	return at, value, err
}

// TimeOf returns the time before which a revision was made, or 0 if it is not known. Usually it was made less than a
// second before. The revisions that follow up to until have the same time.
func (s *Set) TimeOf(t table.Reader, revision mvcc.Revision) (time int64, until mvcc.Revision, err error) {
	if revision > s.orEmpty().Stamped {
		return 0, math.MaxInt64, nil
	}
	until, b, err := firstRow(t, times, revision)
	if err != nil || b == nil {
		return 0, revision, err
	}
	if s.orEmpty().corrected {
		reading, found, err := t.Get(rowKey(readings, uint64(until)))
		if err != nil {
			return 0, 0, err
		}
		if found {
			b = reading
		}
	}
	if len(b) != 8 {
		return 0, 0, errRow(b)
	}
	return int64(binary.BigEndian.Uint64(b)), until, nil
}

// AuthorOf returns the author of a revision that is not compacted. The revisions that follow up to until have the same
// author.
func (s *Set) AuthorOf(t table.Reader, revision mvcc.Revision) (a Author, until mvcc.Revision, err error) {
	until, b, err := firstRow(t, authors, revision)
	if err != nil || b == nil {
		return s.orEmpty().Author, math.MaxInt64, err
	}
	a, err = parseAuthor(b)
	return a, until, err
}

// Times calls visit for the times after a revision, in order, until it returns false. All revisions up to until were made
// before the time, or at an unknown one if it is 0.
func Times(t table.Reader, after mvcc.Revision, visit func(until mvcc.Revision, time int64) bool) error {
	const pageRows = 4096 // bounds the readings in memory
	for more := true; more; {
		page, last := map[mvcc.Revision]int64{}, mvcc.Revision(math.MaxInt64)
		err := scanTimes(t, readings, after, func(until mvcc.Revision, time int64) bool {
			page[until] = time
			if len(page) == pageRows {
				last = until
			}
			return until < last
		})
		if err != nil {
			return err
		}
		more = false
		err = scanTimes(t, times, after, func(until mvcc.Revision, time int64) bool {
			more = until > last
			return !more && visit(until, cmp.Or(page[until], time))
		})
		if err != nil {
			return err
		}
		after = last
	}
	return nil
}

// scanTimes visits the rows of the kind times or readings after a revision.
func scanTimes(t table.Reader, kind byte, after mvcc.Revision, visit func(mvcc.Revision, int64) bool) error {
	var damaged error
	err := t.Scan(rowKey(kind, uint64(after+1)), []byte{table.Timeline, kind + 1}, func(key, b []byte) bool {
		if len(key) != 10 || len(b) != 8 {
			damaged = errRow(b)
			return false
		}
		return visit(mvcc.Revision(binary.BigEndian.Uint64(key[2:])), int64(binary.BigEndian.Uint64(b)))
	})
	return cmp.Or(err, damaged)
}

// Authors calls visit for the authors of the revisions after one, in order, until it returns false. An author has made the
// revisions from since on, up to the next author.
func (s *Set) Authors(t table.Reader, after mvcc.Revision, visit func(since mvcc.Revision, a Author) bool) error {
	since := after + 1
	var damaged error
	more := true
	err := t.Scan(rowKey(authors, uint64(since)), []byte{table.Timeline, authors + 1}, func(key, b []byte) bool {
		var a Author
		if a, damaged = parseAuthor(b); damaged != nil || len(key) != 10 {
			damaged = errRow(b)
			return false
		}
		more = visit(since, a)
		since = mvcc.Revision(binary.BigEndian.Uint64(key[2:])) + 1
		return more
	})
	if err = cmp.Or(err, damaged); err == nil && more {
		visit(since, s.orEmpty().Author)
	}
	return err
}
