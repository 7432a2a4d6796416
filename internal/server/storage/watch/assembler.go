package watch

import (
	"iter"
	"unsafe"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// assembler turns deliveries into messages: the events of a cursor together, and
// each reply in its place. It has neither lock nor clock.
//
// Deliveries are added in revision order. flush then makes them ready for the
// synced cursors, or addPart for a single cursor, and next returns the messages.
type assembler struct {
	// Immutable.
	messageBytes int
	previous     func(*state.Event) ([]byte, error)

	// Set by Stream.AllowLarge.
	revisionBytes int64
	large         func(*cursor, state.Revision) iter.Seq2[Event, error]

	deliveries []delivery
	links      []int32         // for each delivery, the index of the next one of its subscription
	active     []*subscription // subscriptions with deliveries since the last unlink
	replies    []reply
	parts      []part
	sent       int // number of parts that were sent
	events     []Event
	shared     shared
}

// none ends a list of deliveries.
const none = -1

// part is a reply or the deliveries of one cursor.
type part struct {
	reply  *reply
	cursor *cursor
	at     int32          // the first delivery that is not sent
	from   state.Revision // the cursor's position when the part was added
	upto   state.Revision // position of the cursor after the last message; 0: that of its last event
	large  state.Revision // a large revision instead of deliveries; 0: none
}

// shared describes the events of the last message. Most cursors of a
// subscription receive the same ones, which are then assembled only once.
type shared struct {
	at              int32 // the first delivery; none: the events cannot be shared
	first, last     state.Revision
	noPut, noDelete bool
}

func (s shared) fits(p *part) bool {
	c := p.cursor
	return p.at == s.at && p.from <= s.first && c.noPut == s.noPut && c.noDelete == s.noDelete && !c.previous
}

// add appends an event for a subscription.
func (a *assembler) add(sub *subscription, e *state.Event) {
	a.deliveries = append(a.deliveries, delivery{sub, e})
	a.link(sub, int32(len(a.deliveries)-1))
}

// link adds delivery i to the list of its subscription.
func (a *assembler) link(sub *subscription, i int32) {
	for int(i) >= len(a.links) {
		a.links = append(a.links, none)
	}
	if sub.first == none {
		sub.first = i
		a.active = append(a.active, sub)
	} else {
		a.links[sub.last] = i
	}
	sub.last = i
}

// unlink removes the lists of deliveries from their subscriptions.
func (a *assembler) unlink() {
	for _, sub := range a.active {
		sub.first = none
	}
	a.active = reuse(a.active)
}

// discard drops the deliveries that were added and are in no part.
func (a *assembler) discard() {
	a.unlink()
	a.deliveries, a.links = reuse(a.deliveries), reuse(a.links)
}

// addPart makes the linked deliveries ready for c if it has not passed them.
// After their last message c is at the revision upto, or at the last event if
// that is 0.
func (a *assembler) addPart(c *cursor, upto state.Revision) {
	if sub := c.sub; sub.first != none && a.deliveries[sub.last].event.Revision >= c.from {
		a.parts = append(a.parts, part{cursor: c, at: sub.first, from: c.from, upto: upto})
	}
}

func (a *assembler) addReply(r *reply) { a.parts = append(a.parts, part{reply: r}) }

// flush makes the linked deliveries ready for all synced cursors.
func (a *assembler) flush() {
	for _, sub := range a.active {
		for c := sub.cursors; c != nil; c = c.next {
			if !c.unsynced {
				a.addPart(c, 0)
			}
		}
	}
	a.unlink()
}

// empty reports whether there is nothing to send.
func (a *assembler) empty() bool { return len(a.parts) == 0 }

// next returns the next message. ok is false when everything was sent.
func (a *assembler) next() (m Message, ok bool, err error) {
	for a.sent < len(a.parts) {
		p := &a.parts[a.sent]
		if p.reply != nil {
			a.sent++
			return p.reply.message, true, nil
		}
		m, err := a.message(p)
		if p.at == none {
			a.sent++
		}
		if len(m.Events) > 0 || m.Large != nil || err != nil {
			p.cursor.busy = true
			return m, true, err
		}
	}
	a.reset()
	return Message{}, false, nil
}

// message assembles the next message of a cursor. It ends with a revision.
func (a *assembler) message(p *part) (Message, error) {
	c := p.cursor
	m := Message{ID: c.id, Fragment: c.fragment}
	if p.large != 0 {
		m.Revision, m.Large = p.large, a.large(c, p.large)
		return m, nil
	}
	if a.shared.fits(p) {
		p.at = none
		m.Events, m.Same = a.events, true
		m.Revision = max(a.shared.last, p.upto)
		return m, nil
	}
	shareable := shared{at: p.at, first: a.deliveries[p.at].event.Revision, noPut: c.noPut, noDelete: c.noDelete}
	a.shared.at = none
	a.events = a.events[:0]
	size := 0
	firstEvent, firstDelivery, sizeBefore := 0, p.at, 0 // where the current revision begins
	for p.at != none {
		e := a.deliveries[p.at].event
		if size >= a.messageBytes && e.Revision != m.Revision {
			m.Events = a.events
			return m, nil
		}
		if e.Revision != m.Revision {
			firstEvent, firstDelivery, sizeBefore = len(a.events), p.at, size
		}
		p.at = a.links[p.at]
		m.Revision = e.Revision
		if e.Revision < p.from || !c.wants(e) {
			continue
		}
		event := Event{Event: e}
		if c.previous {
			var err error
			if event.Previous, err = a.previous(e); err != nil {
				return Message{}, err
			}
		}
		a.events = append(a.events, event)
		if size += len(e.Pair) + len(event.Previous); a.isLarge(int64(size - sizeBefore)) {
			return a.cutLarge(p, m, firstEvent, firstDelivery), nil
		}
	}
	if m.Events = a.events; !c.previous && p.from <= shareable.first {
		shareable.last = m.Revision
		a.shared = shareable
	}
	m.Revision = max(m.Revision, p.upto)
	return m, nil
}

// reset removes everything that was sent.
func (a *assembler) reset() {
	a.sent, a.shared.at = 0, none
	a.parts, a.replies, a.events = reuse(a.parts), reuse(a.replies), reuse(a.events)
	a.discard()
}

// reuse empties a slice and keeps its memory if it is small: most streams are
// idle most of the time.
func reuse[E any](s []E) []E {
	const keptBytes = 2048
	var e E
	if cap(s)*int(unsafe.Sizeof(e)) > keptBytes {
		return nil
	}
	clear(s)
	return s[:0]
}
