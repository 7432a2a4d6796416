package timeline

import (
	"cmp"
	"encoding/binary"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// The rows of the kind times never decrease (M2), so after a clock was ahead they repeat its time until real time has
// caught up. Members of all versions must write them identically. The rows below record what the clock really showed.
// They are not part of the checksum, and no outcome depends on them. A cluster
// whose clocks never went back has none.
const (
	readings = 'c' // time 8, by revision; overrides the row of the kind times
	setbacks = 's' // Setback.From 8 | Setback.To 8, by Setback.After
)

var readingKey = []byte{table.Timeline, 'r'} // Set.Reading 8 | Set.Stamped 8

// SkewMax is how many milliseconds a clock may go back without a Setback. Times then stand still until it has caught up.
const SkewMax = 2000

// A Setback is a step back of the leader's clock. Either the clock was ahead before it, or it was behind afterwards.
type Setback struct {
	After    mvcc.Revision // the last revision with a time from before the step
	From, To int64         // milliseconds since 1970
}

func encodePair(a, b int64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(a)), uint64(b))
}

func parsePair(row []byte) (a, b int64, err error) {
	if len(row) != 16 {
		return 0, 0, errRow(row)
	}
	return int64(binary.BigEndian.Uint64(row)), int64(binary.BigEndian.Uint64(row[8:])), nil
}

func (s *Set) loadReading(t table.Reader) error {
	s.Reading = s.Time
	row, found, err := t.Get(readingKey)
	if err != nil || !found {
		return err
	}
	s.corrected = true
	reading, stamped, err := parsePair(row)
	if mvcc.Revision(stamped) == s.Stamped { // otherwise an earlier version has applied timestamps since
		s.Reading = reading
	}
	return err
}

// recordReading is a step of Stamp, which has updated s.Time but not yet s.Stamped. A time of 0 is unknown.
func (s *Set) recordReading(unchecked Rows, revision mvcc.Revision, time int64) {
	if time != 0 && time < s.Reading-SkewMax {
		unchecked.Set(rowKey(setbacks, uint64(s.Stamped)), encodePair(s.Reading, time))
		s.Reading, s.corrected = time, true
	}
	s.Reading = max(s.Reading, time)
	if revision > s.Stamped && s.Reading != s.Time {
		unchecked.Set(rowKey(readings, uint64(revision)), binary.BigEndian.AppendUint64(nil, uint64(s.Reading)))
	}
	if s.corrected {
		unchecked.Set(readingKey, encodePair(s.Reading, int64(max(revision, s.Stamped))))
	}
}

// Setbacks returns the setbacks in the retained history, oldest first. If the newest timestamp is later than now, the
// last one is the setback that the leader has yet to record.
func (s *Set) Setbacks(t table.Reader, now int64) (all []Setback, err error) {
	var damaged error
	err = t.Scan(rowKey(setbacks, 0), []byte{table.Timeline, setbacks + 1}, func(key, row []byte) bool {
		from, to, err := parsePair(row)
		if err != nil || len(key) != 10 {
			damaged = errRow(row)
			return false
		}
		all = append(all, Setback{mvcc.Revision(binary.BigEndian.Uint64(key[2:])), from, to})
		return true
	})
	if newest := s.orEmpty(); now < newest.Reading-SkewMax {
		all = append(all, Setback{newest.Stamped, newest.Reading, now})
	}
	return all, cmp.Or(err, damaged)
}

// RevisionsAt returns the bounds of the last revision that was made before a time; 0 means that none is known. The
// bounds differ if a setback has made the time ambiguous. now is the caller's clock, which is assumed to be right.
//
// Times are sorted between two setbacks, so each such segment yields one candidate. A setback does not say which of its
// two sides is wrong. A candidate is therefore discarded only if its clock has evidently skipped the time, and the other
// clock has passed through it.
func (s *Set) RevisionsAt(t table.Reader, time, now int64) (earliest, latest mvcc.Revision, err error) {
	all, err := s.Setbacks(t, now)
	l := lookup{set: s.orEmpty(), table: t, err: err}
	segmentEnd := func(i int) mvcc.Revision {
		if i < len(all) {
			return all[i].After
		}
		return l.set.Stamped
	}

	earliest = l.search(0, segmentEnd(0), time)
	if l.timeOf(earliest) == 0 { // only the first row may have an unknown time
		earliest = 0
	}
	latest = earliest
	for i, back := range all {
		candidate := l.search(back.After, segmentEnd(i+1), time)
		previous, next := back.To, l.timeOf(candidate+1) // the readings around the time, after the setback
		if candidate > back.After {
			previous = l.timeOf(candidate)
		}
		passedBefore := earliest > 0 && l.timeOf(earliest) > back.To
		stillBehind := time-SkewMax <= now && now < back.From
		continues := time < next && next < back.From
		passedAfter := stillBehind || continues

		switch {
		case earliest == back.After: // the time is after all earlier revisions
			earliest, latest = candidate, candidate
		case time < back.To:
			if l.timeOf(earliest+1) > back.To { // the following revisions were made at any time up to back.To
				latest = back.After
			}
		case passedAfter && !passedBefore: // the clock was ahead
			earliest, latest = candidate, candidate
		case passedBefore && !passedAfter && back.undoneBy(next-previous): // the clock was behind
		default:
			latest = candidate
		}
	}
	return earliest, latest, l.err
}

// undoneBy reports whether a step forward has about the size of the setback.
func (b Setback) undoneBy(step int64) bool {
	size := b.From - b.To
	return step >= size && step-size <= size/10+SkewMax
}

// A lookup reads times, and keeps its first error.
type lookup struct {
	set   Set
	table table.Reader
	err   error
}

// timeOf returns the time of a revision, or the newest reading if the revision has no timestamp yet.
func (l *lookup) timeOf(r mvcc.Revision) int64 {
	if r > l.set.Stamped {
		return l.set.Reading
	}
	time, _, err := l.set.TimeOf(l.table, r)
	l.err = cmp.Or(l.err, err)
	return time
}

// search returns the last revision of the segment (after, end] that was made before a time, or else after.
func (l *lookup) search(after, end mvcc.Revision, time int64) mvcc.Revision {
	for after < end && l.err == nil {
		// The rows are sparse, so each step reads the first row from the middle on.
		middle := end - (end-after)/2
		made, until, err := l.set.TimeOf(l.table, middle)
		l.err = err
		if made > time {
			end = middle - 1
		} else {
			after = min(until, end)
		}
	}
	return after
}
