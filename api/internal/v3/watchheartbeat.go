package v3

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/base/wake"
	"github.com/kvorum/kvorum/internal/format/heartbeatpb"
	"github.com/kvorum/kvorum/rpc"
	"github.com/kvorum/kvorum/state"
	"github.com/kvorum/kvorum/watch"
)

// progressWait is how long the response to a heartbeat waits for a progress notification. There is none while a watcher
// reads history, or starts in the future.
const progressWait = 50 * time.Millisecond

// streamHeartbeats is the state of a watch stream whose client has asked for heartbeats.
type streamHeartbeats struct {
	// Immutable.
	watchers *watch.Stream
	taken    chan struct{} // capacity 1: a notification has taken pending

	// Protected by watchSender.mu.
	notified state.Revision        // the revision of the last progress notification of the whole stream
	pending  *heartbeatpb.Response // waits for such a notification; may be nil
	closed   bool                  // the call has ended
}

// acceptHeartbeats makes the stream offer heartbeats. The handler must call end before it returns.
func (w *watchSender) acceptHeartbeats(watchers *watch.Stream) (end func()) {
	w.heartbeats = &streamHeartbeats{watchers: watchers, taken: make(chan struct{}, 1)}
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
		select {
		case <-h.taken:
		case <-time.After(progressWait):
		case <-ctx.Done():
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-h.taken: // it must not end the wait of the next heartbeat
	default:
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
		return &heartbeatpb.Extension{Offer: &heartbeatpb.Offer{Clients: int64(w.fleet.clients())}}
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

// notifyAfterEvents follows events with a progress notification in a large fleet. A machine applies a change of its folder
// once it knows that the folder's releases have not changed too. Without the notification, every machine would read them.
func (w *watchSender) notifyAfterEvents() {
	if w.heartbeats != nil && w.sentEvents && w.fleet.clients().IsLarge() {
		w.heartbeats.watchers.Progress()
	}
}
