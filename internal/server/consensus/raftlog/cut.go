package raftlog

import (
	"fmt"
	"slices"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// Cut is a boundary between two files of the log.
type Cut struct {
	Last uint64 // the last entry before it; a leader may still replace that entry

	position wal.Position
}

// Cut starts a new file, so that Erase can remove all present ones. It must not be called concurrently with Append.
func (l *Log) Cut() (Cut, error) {
	position, err := l.wal.Cut()
	if err != nil {
		return Cut{}, err
	}
	// The head of the new file takes the place of the last entry, so that all later ones can be read back after Erase.
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sincePosition = positionBytes
	l.notePosition(l.written.last.index, position, 0)
	return Cut{l.written.last.index, position}, nil
}

// Erase removes the files before a cut, regardless of what the options keep for followers. Entries in memory stay. The
// state machine must hold c.Last durably (RL2). It must not be called concurrently with Append.
//
// The head of the next file has the index and term of c.Last, the hard state and the mark. So the log then looks like
// one that ReleaseOldest has shortened, also after a crash between two files.
func (l *Log) Erase(c Cut, durable uint64) error {
	must(durable >= c.Last, fmt.Sprintf("RL2: entry %d is erased only when it is durable", c.Last))
	l.mu.Lock()
	l.positions = slices.DeleteFunc(l.positions, func(p entryPosition) bool { return p.position < c.position })
	l.mu.Unlock()
	return l.wal.Release(c.position)
}
