package watch

import (
	"sort"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/ring"
)

// recent holds the newest events, without gaps, in a ring buffer.
type recent struct {
	limit int64          // maximum size of the events in bytes
	from  state.Revision // all events from here on are held
	runs  ring.Queue[run]
	bytes int64
}

// run is all events of one revision. Its revision and size are stored here
// because the events have left the processor's cache when the run is dropped.
type run struct {
	revision state.Revision
	bytes    int64
	events   []state.Event
}

// restart drops all events; the next one pushed has revision from or later.
func (r *recent) restart(from state.Revision) {
	r.runs, r.bytes, r.from = ring.Queue[run]{}, 0, from
}

// push adds the events of one revision.
func (r *recent) push(events []state.Event) {
	one := run{revision: events[0].Revision, events: events}
	for i := range events {
		one.bytes += eventBytes(&events[i])
	}
	r.runs.Push(one)
	r.bytes += one.bytes
	for r.bytes > r.limit {
		r.pop()
	}
}

// pop drops the oldest run.
func (r *recent) pop() {
	oldest := r.runs.Pop()
	r.bytes -= oldest.bytes
	r.from = oldest.revision + 1
}

// drop drops the runs up to a revision, and shrinks a ring that is mostly empty.
func (r *recent) drop(upto state.Revision) {
	for r.runs.Len() > 0 && r.runs.At(0).revision <= upto {
		r.pop()
	}
	r.runs.Shrink()
}

// since appends the runs of the revisions [from, to] to dst until they exceed
// max bytes. all is false if some are left.
func (r *recent) since(dst []run, from, to state.Revision, max int64) (_ []run, all bool) {
	skip := sort.Search(r.runs.Len(), func(i int) bool { return r.runs.At(i).revision >= from })
	for i := skip; i < r.runs.Len() && r.runs.At(i).revision <= to; i++ {
		if max <= 0 {
			return dst, false
		}
		dst = append(dst, *r.runs.At(i))
		max -= r.runs.At(i).bytes
	}
	return dst, true
}

// eventBytes estimates the memory of an event.
func eventBytes(e *state.Event) int64 {
	const itself = 112
	return itself + int64(len(e.Pair)+len(e.Previous))
}
