package resume

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/pace"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// heartbeats is the state of the heartbeats of one connection.
type heartbeats struct {
	offered   bool
	confirmed bool                       // a response has arrived since the last tick of the monitor
	interval  pace.Interval              // as the server has last reported
	pending   chan *heartbeatpb.Response // capacity 1; nil unless a heartbeat waits for its response
}

// OffersHeartbeats reports whether the server of the current connection accepts heartbeats. A server does so only if the
// stream's context has extension.HeartbeatHeader.
func (s *Stream) OffersHeartbeats() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.heartbeats.offered
}

// Heartbeat sends a heartbeat, and returns the channel of its response, which arrives during a call of Recv. The response
// is nil if the server has not offered heartbeats, if the previous one is still pending, or if the connection breaks.
func (s *Stream) Heartbeat(r *heartbeatpb.Request) <-chan *heartbeatpb.Response {
	response := make(chan *heartbeatpb.Response, 1)
	request := new(pb.WatchRequest)
	(&heartbeatpb.Extension{Request: r}).AddTo(request)

	s.mu.Lock()
	defer s.mu.Unlock()
	if h := &s.mu.heartbeats; h.offered && h.pending == nil {
		h.pending = response
		s.mu.send(request)
		wake.Up(s.wake)
	} else {
		response <- nil
	}
	return response
}

func (h *heartbeats) finish(r *heartbeatpb.Response) {
	if r.Confirms() {
		h.confirmed, h.interval = true, pace.IntervalOf(r)
	}
	if h.pending != nil {
		h.pending <- r
		h.pending = nil
	}
}

// takeExtension removes and records the extension of a response, and reports whether that was its only content.
func (ws *watchers) takeExtension(r *pb.WatchResponse) (isEmpty bool) {
	x := heartbeatpb.Of(r)
	switch {
	case x.GetOffer() != nil:
		ws.heartbeats.offered, ws.heartbeats.interval = true, pace.IntervalOf(x.Offer)
		ws.progress.ordering, ws.keepsDeletions = Ordered, true
	case x.GetResponse() != nil:
		ws.heartbeats.finish(x.Response)
	default:
		return false
	}
	r.ProtoReflect().SetUnknown(nil)
	return r.Header == nil
}
