package mvcc

import (
	"unsafe"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// PairReader reads the pairs of a large response one after the other, at any later time. It holds
// pointers to their versions, and a snapshot of the table for values that are not cached. So it
// returns all pairs, whatever compactions, sweeps and restores do meanwhile.
type PairReader struct {
	store  *Store
	rows   table.Snapshot
	hits   []hit // not read yet
	held   int
	reader rangeReader
}

// open returns a PairReader. The caller has to check the floor afterwards: the snapshot contains
// all rows only if no sweep had begun before.
func (s *Store) open(hits []hit, reader rangeReader) (*PairReader, error) {
	rows, err := s.rows.Snapshot()
	if err != nil {
		return nil, err
	}
	held := cap(hits) * int(unsafe.Sizeof(hit{}))
	for _, h := range hits {
		if h.version.pair.Load() == retired { // a copy from the undo log
			held += int(unsafe.Sizeof(laterVersion{}))
		}
	}
	return &PairReader{store: s, rows: rows, hits: hits, held: held, reader: reader}, nil
}

// Len returns the number of pairs that are not read yet.
func (r *PairReader) Len() int { return len(r.hits) }

// Size returns the size of pair i of those that are not read yet.
func (r *PairReader) Size(i int) int {
	if r.reader.keysOnly {
		return int(r.hits[i].version.metaSize)
	}
	return int(r.hits[i].version.size)
}

// Held returns the size of the memory that the reader holds.
func (r *PairReader) Held() int { return r.held }

// Next reads the next pair. It is valid until the next call, and the caller must not change it.
func (r *PairReader) Next() ([]byte, error) {
	h := r.hits[0]
	r.hits = r.hits[1:]
	return r.reader.read(r.store, r.rows, h)
}

// Close releases the snapshot.
func (r *PairReader) Close() { _ = r.rows.Close() } // fails only if it was closed before
