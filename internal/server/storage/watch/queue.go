package watch

import (
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// delivery is an event for the cursors of a subscription. A delivery without a
// subscription marks the place of the next reply.
type delivery struct {
	sub   *subscription
	event *state.Event
}

// reply answers a request of the client. It is sent in order with the events
// around it.
type reply struct {
	message Message
	cursor  *cursor // the cursor that was created or canceled; may be nil
}

// gap says from which revision on events of a subscription were dropped.
type gap struct {
	sub  *subscription
	from state.Revision
}

// queue holds what is published for a stream until Next takes it. The lock of
// the stream protects it.
type queue struct {
	deliveries []delivery
	bytes      int64 // estimated memory of the queued events
	replies    []reply
	gaps       []gap
	full       bool           // events are dropped until the queue is taken
	head       state.Revision // every event up to here is in the queue, in a gap, or was taken
}

// push adds the events of a batch, or drops all of them if the queue is full. It
// then drops later events as well, which must not be sent before these.
func (q *queue) push(batch []delivery, l *limits) (ok bool) {
	var bytes int64
	for _, d := range batch {
		bytes += eventBytes(d.event)
	}
	if q.full || len(q.deliveries)+len(batch) > l.queueEvents || q.bytes+bytes > l.queueBytes {
		simhook.WatchQueue.Reach()
		q.full = true
		for _, d := range batch {
			q.drop(d.sub, d.event.Revision)
		}
		return false
	}
	q.deliveries = append(q.deliveries, batch...)
	q.bytes += bytes
	return true
}

// drop records that events of a subscription from a revision on are not in the
// queue.
func (q *queue) drop(sub *subscription, from state.Revision) {
	if !sub.dropped {
		sub.dropped = true
		q.gaps = append(q.gaps, gap{sub, from})
	}
}

func (q *queue) reply(r reply) {
	q.replies = append(q.replies, r)
	q.deliveries = append(q.deliveries, delivery{})
}
