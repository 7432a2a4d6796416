package v2

import (
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// pageBytes is the size of the changes that a watcher holds at a time. One revision may delete any number of keys.
const pageBytes = 256 << 10

// page is some changes of one revision, also encoded.
type page struct {
	state.TreePage
	revision state.Revision
	lines    [][]byte
}

func readPage(view *state.View, at state.Revision, from int32, wanted func(path string) bool) (*page, error) {
	changes, err := view.TreePage(at, from, pageBytes, wanted)
	if err != nil {
		return nil, err
	}
	p := &page{TreePage: changes, revision: at, lines: make([][]byte, len(changes.Changes))}
	e := encoder{now: time.Now(), event: true}
	for i := range p.Changes {
		p.lines[i] = e.appendChange(nil, &p.Changes[i])
	}
	return p, nil
}

// recent caches the first page of the last revision, for which many clients may wait. Most revisions have no other.
type recent struct {
	last atomic.Pointer[page]
}

func (r *recent) firstPage(view *state.View, at state.Revision) (*page, error) {
	if last := r.last.Load(); last != nil && last.revision == at {
		return last, nil
	}
	p, err := readPage(view, at, 0, nil)
	if err == nil {
		r.last.Store(p)
	}
	return p, err
}
