package watch

import (
	"iter"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// AllowLarge lets the stream return a revision of more than limits.revisionBytes as Message.Large
// instead of Message.Events. It must be called before the first watcher.
func (s *Stream) AllowLarge() {
	s.out.revisionBytes, s.out.large = s.hub.limits.revisionBytes, s.hub.large
}

// large returns the events of a cursor at one revision, read from the table.
func (h *Hub) large(c *cursor, at state.Revision) iter.Seq2[Event, error] {
	simhook.WatchRevision.Reach()
	view, span := h.options.View(), state.Span{Key: []byte(c.sub.key), End: []byte(c.sub.end)}
	return func(yield func(Event, error) bool) {
		for e, err := range view.History(span, at, at) {
			if err == nil && !c.wants(&e) {
				continue
			}
			event := Event{Event: &e}
			if err == nil && c.previous {
				event.Previous, err = view.Previous(e)
			}
			if !yield(event, err) || err != nil {
				return
			}
		}
	}
}

// isLarge reports whether events of one revision with this size must not be kept in memory.
func (a *assembler) isLarge(bytes int64) bool { return a.large != nil && bytes > a.revisionBytes }

// addLarge makes a large revision ready for c.
func (a *assembler) addLarge(c *cursor, at state.Revision) {
	a.parts = append(a.parts, part{cursor: c, at: none, large: at})
}

// dropFrom removes the deliveries from a revision on. None is in a part yet.
func (a *assembler) dropFrom(at state.Revision) {
	all := a.deliveries
	a.unlink()
	a.deliveries, a.links = nil, nil
	for _, d := range all {
		if d.event.Revision < at {
			a.add(d.sub, d.event)
		}
	}
}

// cutLarge continues a message that has turned out to end with a large revision. Its events begin
// at index first of a.events, and with the delivery at. Earlier events form a message of their own.
func (a *assembler) cutLarge(p *part, m Message, first int, at int32) Message {
	clear(a.events[first:])
	if a.events, p.at = a.events[:first], at; first > 0 {
		m.Events, m.Revision = a.events, a.events[first-1].Revision
		return m
	}
	for p.at != none && a.deliveries[p.at].event.Revision == m.Revision {
		p.at = a.links[p.at]
	}
	m.Large = a.large(p.cursor, m.Revision)
	return m
}
