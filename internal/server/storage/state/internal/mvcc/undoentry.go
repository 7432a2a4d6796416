package mvcc

import "encoding/binary"

// undoEntry is the unread part of an entry of the undo log, and the bytes after it. An entry is a sequence of uvarints,
// followed by the note:
//
//	reach | main | prev | prev - jump | sub and single | metaSize | size - metaSize | main - create | number | lease | length of the note
//
// A search reads only the first four. Entries exist only in memory, so the encoding may change at any time.
type undoEntry []byte

// undoEntryMin is a lower bound on the size of an entry.
const undoEntryMin = 8

func appendUndoEntry(dst []byte, v *version) []byte {
	l, m, note := v.links(), v.meta(), v.note()
	sub := uint64(uint32(v.sub)) << 1
	if v.single {
		sub |= 1
	}
	for _, field := range [...]uint64{
		uint64(l.reach), uint64(l.main), uint64(l.prev), uint64(l.prev - l.jump),
		sub, uint64(v.metaSize), uint64(v.size - v.metaSize),
		uint64(v.main - m.create), uint64(m.number), uint64(m.lease), uint64(len(note)),
	} {
		dst = binary.AppendUvarint(dst, field)
	}
	return append(dst, note...)
}

func (e *undoEntry) next() uint64 {
	field, n := binary.Uvarint(*e)
	*e = (*e)[n:]
	return field
}

func (e *undoEntry) links() links {
	l := links{reach: uint8(e.next()), main: Revision(e.next()), prev: undoRef(e.next())}
	l.jump = l.prev - undoRef(e.next())
	return l
}

// version returns a new copy of the version, whose pair cannot be cached.
func (e *undoEntry) version() *version {
	l := e.links()
	sub, metaSize, valueSize := e.next(), uint32(e.next()), uint32(e.next())
	m := meta{create: l.main - Revision(e.next()), number: int64(e.next()), lease: int64(e.next())}
	noteBytes := e.next()

	v := newVersion(Position{l.main, int32(sub >> 1)}, m, string((*e)[:noteBytes]))
	v.single, v.metaSize, v.size = sub&1 != 0, metaSize, metaSize+valueSize
	v.link(l.prev, l.jump, l.reach)
	v.pair.Store(retired)
	return v
}
