package watch

import (
	"sort"

	"github.com/kvorum/kvorum/state"
)

// recent holds the newest events, without gaps, in a ring buffer.
type recent struct {
	limit int64          // maximum size of the events in bytes
	from  state.Revision // all events from here on are held
	ring  []run          // its length is a power of two
	first uint           // number of the oldest run
	next  uint           // number of the next run
	bytes int64
}

const ringMin = 64

// run is all events of one revision. Its revision and size are stored here
// because the events have left the processor's cache when the run is dropped.
type run struct {
	revision state.Revision
	bytes    int64
	events   []state.Event
}

func (r *recent) at(i uint) *run { return &r.ring[i&uint(len(r.ring)-1)] }

// restart drops all events; the next one pushed has revision from or later.
func (r *recent) restart(from state.Revision) {
	r.ring, r.first, r.next, r.bytes, r.from = nil, 0, 0, 0, from
}

// push adds the events of one revision.
func (r *recent) push(events []state.Event) {
	if int(r.next-r.first) == len(r.ring) {
		r.resize(max(ringMin, 2*len(r.ring)))
	}
	one := run{revision: events[0].Revision, events: events}
	for i := range events {
		one.bytes += eventBytes(&events[i])
	}
	*r.at(r.next) = one
	r.next++
	r.bytes += one.bytes
	for r.bytes > r.limit {
		r.pop()
	}
}

// pop drops the oldest run.
func (r *recent) pop() {
	oldest := r.at(r.first)
	r.bytes -= oldest.bytes
	r.from = oldest.revision + 1
	*oldest = run{}
	r.first++
}

// drop drops the runs up to a revision, and shrinks a ring that is mostly empty.
func (r *recent) drop(upto state.Revision) {
	for r.first != r.next && r.at(r.first).revision <= upto {
		r.pop()
	}
	if len(r.ring) > ringMin && int(r.next-r.first) <= len(r.ring)/4 {
		r.resize(len(r.ring) / 2)
	}
}

func (r *recent) resize(length int) {
	ring := make([]run, length)
	for i := r.first; i != r.next; i++ {
		ring[i&uint(length-1)] = *r.at(i)
	}
	r.ring = ring
}

// since appends the runs of the revisions [from, to] to dst until they exceed
// max bytes. all is false if some are left.
func (r *recent) since(dst []run, from, to state.Revision, max int64) (_ []run, all bool) {
	skip := sort.Search(int(r.next-r.first), func(i int) bool { return r.at(r.first+uint(i)).revision >= from })
	for i := r.first + uint(skip); i != r.next && r.at(i).revision <= to; i++ {
		if max <= 0 {
			return dst, false
		}
		dst = append(dst, *r.at(i))
		max -= r.at(i).bytes
	}
	return dst, true
}

// eventBytes estimates the memory of an event.
func eventBytes(e *state.Event) int64 {
	const itself = 112
	return itself + int64(len(e.Pair)+len(e.Previous))
}
