package watch

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// Options of a Hub.
type Options struct {
	View             func() *state.View // the current state, never older than what was published; required
	RecentBytes      int64              // events kept in memory for cursors that are slightly unsynced; default 8 MiB
	ProgressInterval time.Duration      // time between requested progress reports to an idle watcher; default 10 min
	PauseFactor      float64            // pause of a stream that reads old history during writes, as a multiple of the reading time; default 0
	Metrics          *metric.Registry   // default: not exported
}

const (
	defaultRecentBytes      = 8 << 20
	defaultProgressInterval = 10 * time.Minute
)

// Hub connects the apply loop with the streams. Publish and Restore are called
// by one goroutine, all other methods by any.
type Hub struct {
	// Immutable after New.
	options Options
	limits  limits
	metrics metrics

	head atomic.Int64 // every event up to this revision is in the queues

	mu struct {
		sync.Mutex
		index   index
		recent  recent
		streams map[*Stream]struct{}
		touched []*Stream // streams with staged events of the current batch
		found   []*group
		closed  bool

		compacted state.Revision // the last compaction that was announced
	}
}

// New returns a hub whose head is the current revision.
func New(o Options) *Hub {
	if o.RecentBytes == 0 {
		o.RecentBytes = defaultRecentBytes
	}
	if o.ProgressInterval == 0 {
		o.ProgressInterval = defaultProgressInterval
	}
	h := &Hub{options: o, limits: defaultLimits.lowered(), metrics: newMetrics(o.Metrics)}
	head := o.View().Revision
	h.head.Store(int64(head))
	h.mu.index = newIndex()
	h.mu.compacted = o.View().Compacted
	h.mu.recent = recent{limit: simhook.Apply(simhook.WatchRecent, o.RecentBytes), from: head + 1}
	h.mu.streams = map[*Stream]struct{}{}
	return h
}

// Head returns the revision up to which every event was published.
func (h *Hub) Head() state.Revision { return state.Revision(h.head.Load()) }

// Publish sends the events of an apply, which led to the revision head. It must
// be called after the view has moved, because a client may read as soon as it
// receives an event. It keeps the events and never waits for a client.
func (h *Hub) Publish(outcomes []state.Outcome, head state.Revision) {
	h.mu.Lock()
	defer h.mu.Unlock()
	defer h.announceCompaction() // after the head has moved
	if h.mu.index.empty() {
		if h.Head() != head {
			h.mu.recent.restart(head + 1)
			h.head.Store(int64(head))
		}
		return
	}
	for i := range outcomes {
		events := outcomes[i].Events
		for len(events) > 0 {
			n := 1
			for n < len(events) && events[n].Revision == events[0].Revision {
				n++
			}
			h.mu.recent.push(events[:n:n])
			h.stage(events[:n])
			events = events[n:]
		}
	}
	for _, s := range h.mu.touched {
		s.push(head)
	}
	clear(h.mu.touched)
	h.mu.touched = h.mu.touched[:0]
	h.head.Store(int64(head))
}

// announceCompaction notifies the streams of a new compaction. An idle watcher could no longer resume at the last position
// that its client knows, so it needs a new one. The caller holds h.mu.
func (h *Hub) announceCompaction() {
	at := h.options.View().Compacted
	if at == h.mu.compacted {
		return
	}
	h.mu.compacted = at
	for s := range h.mu.streams {
		s.noteCompaction()
	}
}

// stage adds the events of one revision to the staged deliveries of the streams
// that watch them. The caller holds h.mu.
func (h *Hub) stage(events []state.Event) {
	for i := range events {
		h.mu.found = h.mu.index.find(h.mu.found[:0], events[i].Key)
		if len(h.mu.found) == 0 {
			continue
		}
		// A copy, so that a queue does not keep the whole batch in memory.
		var shared *state.Event
		for _, g := range h.mu.found {
			for _, sub := range g.subs {
				s := sub.stream
				if len(s.staged) > h.limits.queueEvents {
					// The queue will drop the batch, and needs only the first event of each subscription.
					if sub.overflowed == h.Head()+1 {
						continue
					}
					sub.overflowed = h.Head() + 1
				}
				if shared == nil {
					shared = new(state.Event)
					*shared = events[i]
				}
				if len(s.staged) == 0 {
					h.mu.touched = append(h.mu.touched, s)
				}
				s.staged = append(s.staged, delivery{sub, shared})
			}
		}
	}
}

// Restore reports that the state was replaced by a newer one, whose events were
// not published. All cursors read them from history.
func (h *Hub) Restore(head state.Revision) {
	h.mu.Lock()
	defer h.mu.Unlock()
	missed := h.Head() + 1
	h.mu.recent.restart(head + 1)
	for s := range h.mu.streams {
		s.dropAll(missed, head)
	}
	h.head.Store(int64(head))
}

// DropRecent frees the memory of the events up to a revision. Cursors that need them read the table.
func (h *Hub) DropRecent(upto state.Revision) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.recent.drop(upto)
}

// Recheck cancels all watchers that their streams no longer permit. It must be called
// after the view has moved to one with other users or roles, and before the events of
// that view are published: those that followed a revocation are not for its user.
func (h *Hub) Recheck() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.mu.streams {
		s.recheck()
	}
}

// End ends all open streams with err.
func (h *Hub) End(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.mu.streams {
		s.end(err)
	}
}

// Close ends all streams, including those opened later, because the server
// stops.
func (h *Hub) Close() {
	h.mu.Lock()
	h.mu.closed = true
	h.mu.Unlock()
	h.End(fault.Stopped)
}

// previous returns the pair that an event replaced, nil if there was none or it
// is compacted.
func (h *Hub) previous(e *state.Event) ([]byte, error) {
	for {
		view := h.options.View()
		pair, err := view.Previous(*e)
		if err == nil || h.options.View() == view {
			return pair, err
		}
		// The table of an older view may have been replaced.
	}
}
