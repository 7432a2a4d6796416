package merge

import (
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/pace"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A stream to a member has at most one pending heartbeat. The heartbeats that the clients of its group send meanwhile are
// combined into the next one, so each is confirmed by a request that began after it.

// heartbeatTimeout limits the wait for a member's response. By then, the clients have made ordinary calls instead.
const heartbeatTimeout = 10 * time.Second

// clientHeartbeat is a heartbeat that has no response yet.
type clientHeartbeat struct {
	client  *clientStream
	request *heartbeatpb.Request
}

// offerTo returns the extension for the confirmation of a watcher: an offer, if the group's member has made one.
func (w *Watches) offerTo(s *clientStream) []byte {
	if !s.group.offered {
		return nil
	}
	s.expectsOrder = true
	return (&heartbeatpb.Extension{Offer: w.options.Pacer.Offer()}).Append(nil)
}

// heartbeatReceived queues the heartbeat of a client. It ignores one that does not wait for the previous response.
func (w *Watches) heartbeatReceived(s *clientStream, r *heartbeatpb.Request) {
	w.options.Pacer.Book(time.Now())
	_ = w.options.Namespace.Request(r) // it refuses no heartbeat
	w.mu.Lock()
	defer w.mu.Unlock()
	g := s.group
	if _, open := g.clients[s]; !open || s.awaitsHeartbeat {
		return
	}
	s.awaitsHeartbeat = true
	g.heartbeats = append(g.heartbeats, clientHeartbeat{s, r})
	if !g.forwarding {
		g.forwarding = true
		w.running.Go(func() { w.forwardHeartbeats(g) })
	}
}

// forwardHeartbeats sends the heartbeats of a group until none is queued.
func (w *Watches) forwardHeartbeats(g *group) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(g.heartbeats) > 0 {
		gathered := w.gatherHeartbeats(g)
		batch, combined := g.takeHeartbeats()
		combined.Periodic = combined.Periodic && !gathered // the member must not delay them again
		var r *heartbeatpb.Response
		if main := g.main; main != nil {
			w.mu.Unlock()
			select {
			case r = <-main.stream.Heartbeat(combined):
			case <-main.ctx.Done():
			case <-time.After(heartbeatTimeout):
			}
			w.mu.Lock()
		}
		w.respondToHeartbeats(batch, r)
	}
	g.forwarding = false
}

// gatherHeartbeats waits for further heartbeats, and reports whether it has. A member sees only one client in the
// proxy, so it would confirm each request in a round of its own. w.mu is held, and released meanwhile.
func (w *Watches) gatherHeartbeats(g *group) bool {
	if len(g.clients) == 1 { // no further one can arrive
		return false
	}
	if slices.ContainsFunc(g.heartbeats, func(h clientHeartbeat) bool { return !h.request.Periodic }) { // a caller waits
		return false
	}
	w.mu.Unlock()
	defer w.mu.Lock()
	return pause.For(w.ctx, pace.IntervalOf(w.options.Pacer.Offer()).Gather())
}

// takeHeartbeats removes as many heartbeats from the queue as fit into one request, but at least one.
func (g *group) takeHeartbeats() (batch []clientHeartbeat, combined *heartbeatpb.Request) {
	combined = &heartbeatpb.Request{Periodic: true}
	for size := 0; len(g.heartbeats) > 0; g.heartbeats = g.heartbeats[1:] {
		next := g.heartbeats[0]
		if size += proto.Size(next.request); size > heartbeatpb.RequestBytesMax && len(batch) > 0 {
			break
		}
		batch = append(batch, next)
		combined.Holdings = append(combined.Holdings, next.request.Holdings...)
		combined.Periodic = combined.Periodic && next.request.Periodic
		next.client.passNextProgress()
	}
	return batch, combined
}

// passNextProgress gives a client the next notification that the member sends on its own.
func (s *clientStream) passNextProgress() {
	if len(s.watchers) > 0 {
		s.group.awaitProgress[s] = struct{}{}
	}
}

// respondToHeartbeats gives each client its part of a member's response, which may be nil.
func (w *Watches) respondToHeartbeats(batch []clientHeartbeat, r *heartbeatpb.Response) {
	if r.Confirms() {
		r.IntervalMs = max(r.IntervalMs, w.options.Pacer.Offer().IntervalMs)
	} else {
		r = &heartbeatpb.Response{Declined: true}
	}
	intact := r.Intact
	for _, h := range batch {
		n := min(len(h.request.Holdings), len(intact))
		r.Intact, intact = intact[:n], intact[n:]
		extension := (&heartbeatpb.Extension{Response: r}).Append(nil)
		h.client.awaitsHeartbeat = false
		h.client.out.put(response{WatchResponse: new(pb.WatchResponse), extension: extension}, controlBytes+len(extension))
	}
}
