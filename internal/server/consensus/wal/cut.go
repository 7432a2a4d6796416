package wal

import "fmt"

// Cut starts a segment in a new file, and returns the position of its first record. From then on, Release removes the
// earlier segments instead of recycling them. So after a Release of that position, no file contains an earlier record.
// That guarantee ends with Close: after the next Open, the caller must cut again.
func (l *Log) Cut() (Position, error) {
	if l.err != nil {
		return 0, l.err
	}
	for _, s := range l.spares {
		if err := l.o.FS.Remove(l.path(s.number, spareSuffix)); err != nil {
			return 0, l.fail(fmt.Errorf("wal: remove spare segment %d: %w", s.number, err))
		}
		l.size.Add(-s.size)
	}
	l.spares = nil
	if err := l.roll(); err != nil { // also syncs the directory
		return 0, l.fail(err)
	}
	l.recycleFrom = l.last.number
	return l.last.first, nil
}
