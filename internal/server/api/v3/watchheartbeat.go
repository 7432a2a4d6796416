package v3

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
	"github.com/kvorum/kvorum/internal/system/wake"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// progressWait is how long the response to a heartbeat waits for a progress notification. There is none while a watcher
// reads history, or starts in the future.
const progressWait = 50 * time.Millisecond

// streamHeartbeats is the state of a watch stream whose client has asked for heartbeats.
type streamHeartbeats struct {
	// Immutable.
	watchers *watch.Stream
	taken    chan struct{} // capacity 1: a notification has taken pending
	awaited  chan struct{} // capacity 1: pending needs a notification

	// Protected by watchSender.mu.
	notified state.Revision        // the revision of the last progress notification of the whole stream
	pending  *heartbeatpb.Response // waits for such a notification; may be nil
	closed   bool                  // the call has ended
}

// acceptHeartbeats makes the stream offer heartbeats. The handler must call end before it returns.
func (w *watchSender) acceptHeartbeats(watchers *watch.Stream) (end func()) {
	w.heartbeats = &streamHeartbeats{watchers: watchers, taken: make(chan struct{}, 1), awaited: make(chan struct{}, 1)}
	w.fleet.streams.Add(1)
	return func() {
		w.fleet.streams.Add(-1)
		w.mu.Lock()
		defer w.mu.Unlock()
		w.heartbeats.closed = true
	}
}

// respond sends the response to a heartbeat. If the client needs a progress notification to reach its revision, both are
// one message.
func (w *watchSender) respond(ctx context.Context, r *heartbeatpb.Response) error {
	h := w.heartbeats
	w.mu.Lock()
	h.pending = r
	isBehind := int64(h.notified) < r.Revision
	w.mu.Unlock()
	if isBehind {
		h.watchers.Progress()
		wake.Up(h.awaited)
		select {
		case <-h.taken:
		case <-time.After(progressWait):
		case <-ctx.Done():
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	for _, signal := range []chan struct{}{h.taken, h.awaited} { // neither must end a later wait
		select {
		case <-signal:
		default:
		}
	}
	if h.pending == nil || h.closed {
		return nil
	}
	h.pending = nil
	var alone rpc.Messages
	alone.Add((&heartbeatpb.Extension{Response: r}).Append)
	return w.stream.SendMsg(&alone)
}

// extensionOf returns what is added to the response for a message, or nil. w.mu is held.
func (w *watchSender) extensionOf(m watch.Message) *heartbeatpb.Extension {
	switch h := w.heartbeats; {
	case h == nil:
	case m.Created && !m.Canceled:
		return &heartbeatpb.Extension{Offer: w.fleet.offer()}
	case m.Progress() && m.ID == watch.NoID:
		h.notified = m.Revision
		if r := h.pending; r != nil && r.Revision <= int64(m.Revision) {
			h.pending = nil
			wake.Up(h.taken)
			return &heartbeatpb.Extension{Response: r}
		}
	}
	return nil
}

// following returns the source of the messages that are sent together with one that stream has just returned.
//
// On a stream with heartbeats, a progress notification follows the events. A machine applies a change of its folder once it
// knows that the folder's releases have not changed too. Without the notification, every machine would read them.
func (w *watchSender) following(ctx context.Context, stream *watch.Stream) func() (watch.Message, bool, error) {
	if w.heartbeats == nil {
		return stream.More
	}
	requested := false
	return func() (watch.Message, bool, error) {
		m, ok, err := stream.More()
		if ok || err != nil || requested || !w.sentEvents {
			return m, ok, err
		}
		requested = true // only once, or a busy stream would never let a heartbeat's response through
		stream.Progress()
		return stream.Try(ctx)
	}
}

// fleetDelay returns how long the stream gathers frequent events, which is zero unless it has heartbeats.
// When the instances of a service start together, each of its many clients then gets a few messages, not one per instance.
func (w *watchSender) fleetDelay() time.Duration {
	if w.heartbeats == nil {
		return 0
	}
	return w.fleet.Interval().EventDelay()
}

// pause returns after a delay, or when the response to a heartbeat needs a progress notification.
func (h *streamHeartbeats) pause(ctx context.Context, delay time.Duration) {
	select {
	case <-time.After(delay):
	case <-h.awaited:
	case <-ctx.Done():
	}
}
