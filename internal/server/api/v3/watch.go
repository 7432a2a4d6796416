package v3

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/protocol/wire"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
	"github.com/kvorum/kvorum/internal/system/wake"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

type watches struct {
	pb.UnimplementedWatchServer
	*server
	metrics watchMetrics
}

type watchStream = grpc.BidiStreamingServer[pb.WatchRequest, pb.WatchResponse]

func (s watches) Watch(client watchStream) error {
	stream := s.backend.Hub().Open()
	defer stream.Close()
	if rpc.TakesLargeMessages(client.Context()) {
		stream.AllowLarge()
	}
	stream.Permit(func(span state.Span) error {
		return gate.StatusOf(s.gate.Auth.AllowNow(client.Context(), func(a state.Access) error { return a.Read(span.Key, span.End) }))
	})
	sender := &watchSender{server: s.server, metrics: s.metrics, stream: client}
	if _, asked := rpc.Header(client.Context(), extension.HeartbeatHeader); asked {
		defer sender.acceptHeartbeats(stream)()
	}
	ctx, cancel := context.WithCancelCause(client.Context())
	defer cancel(nil)
	// This goroutine ends a moment after the call, since only that interrupts RecvMsg.
	// Requests have no effect by then.
	go func() {
		if err := s.receive(ctx, client, stream, sender); err != nil {
			cancel(err)
		}
	}()
	var sent time.Time // when the last message was sent
	for {
		m, err := stream.Next(ctx)
		if err == nil {
			err = sender.sendAll(m, sender.following(ctx, stream))
		}
		if err == nil {
			if sender.sentEvents {
				sender.gather(ctx, time.Since(sent))
			}
			sent = time.Now()
			continue
		}
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		if errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled {
			return fault.WatchCanceled
		}
		return err
	}
}

// receive passes the client's requests to stream. A client that closes its side of
// the call still receives events.
func (s watches) receive(ctx context.Context, client watchStream, stream *watch.Stream, sender *watchSender) error {
	var received rpc.Messages
	for {
		if err := client.RecvMsg(&received); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		for b := range received.All() {
			q := new(pb.WatchRequest)
			if !wire.Watch(b, q) {
				return malformed(b, q)
			}
			var err error
			if create := q.GetCreateRequest(); create != nil {
				err = s.create(ctx, create, stream)
			} else if q.RequestUnion != nil || sender.heartbeats == nil {
				err = request(ctx, q, stream)
			} else if r := heartbeatpb.Parse(b).GetRequest(); r != nil {
				err = sender.respond(ctx, s.heartbeat(ctx, r))
			}
			if err != nil {
				return err
			}
		}
		if err := rpc.SetHeldBytes(ctx, stream.Bytes()); err != nil {
			return err
		}
	}
}

// request passes a request other than a creation to stream. Unknown requests have no effect.
func request(ctx context.Context, q *pb.WatchRequest, stream *watch.Stream) error {
	switch q := q.RequestUnion.(type) {
	case *pb.WatchRequest_CancelRequest:
		if r := q.CancelRequest; r != nil {
			return stream.Cancel(ctx, r.WatchId)
		}
	case *pb.WatchRequest_ProgressRequest:
		if q.ProgressRequest != nil {
			stream.Progress()
		}
	}
	return nil
}

// create adds a watcher to stream, which reports a rejection to the client.
func (s watches) create(ctx context.Context, r *pb.WatchCreateRequest, stream *watch.Stream) error {
	began, w := time.Now(), watcher(r)
	if w.From < 0 && bytes.Equal(r.Key, r.RangeEnd) { // a probe of package resume, which the stream rejects
		return stream.Watch(ctx, w)
	}
	// The stream checks the permission again. This check waits if it may be too new for this member.
	refusal := s.gate.Auth.Allow(ctx, func(a state.Access) error { return a.Read(w.Span.Key, w.Span.End) })
	class := keyspace.ClassOfWatcher(r.Key, r.RangeEnd)
	client, overQuota := s.gate.Clients.AdmitWatcher(ctx, class)
	w.Count, w.Refusal = client.Watchers(class), gate.StatusOf(overQuota)
	w.PrefixCount = &s.gate.Clients.Meter(client, w.Span.Key).Watchers
	if err := stream.Watch(ctx, w); err != nil {
		return err
	}
	s.gate.Audit.RecordRequest(ctx, began, r, refusal)
	return nil
}

func watcher(r *pb.WatchCreateRequest) watch.Request {
	w := watch.Request{
		ID:       r.WatchId,
		Span:     state.Span{Key: r.Key, End: r.RangeEnd},
		From:     state.Revision(r.StartRevision),
		Previous: r.PrevKv,
		Progress: r.ProgressNotify,
		Fragment: r.Fragment,
	}
	if len(w.Span.Key) == 0 {
		w.Span.Key = []byte{0} // the smallest key there is
	}
	for _, filter := range r.Filters {
		switch filter {
		case pb.WatchCreateRequest_NOPUT:
			w.NoPut = true
		case pb.WatchCreateRequest_NODELETE:
			w.NoDelete = true
		}
	}
	return w
}

// watchSender encodes messages and sends them to one client.
type watchSender struct {
	*server
	metrics    watchMetrics
	stream     watchStream
	heartbeats *streamHeartbeats // nil unless the client has asked for them

	mu wake.LongMutex // held while sending, because the receiving goroutine responds to heartbeats

	responses rpc.Messages
	response  pb.WatchResponse // without its events; reused
	header    pb.ResponseHeader
	encoded   []byte // the events of the last message, if they are in one response; part of responses

	sentEvents bool // the last call of sendAll sent events

	// Statistics of the buffered responses, for the metrics.
	since    time.Time
	events   int
	control  bool
	progress bool
}

// gatherTime is how long a stream gathers events when they come much faster than that. Each
// message wakes the client, and costs more than adding an event to it. With ten thousand writes
// a second and three watchers of each, this saves an eighth of the server's CPU time. The
// response to a new watcher does not start it, since its client waits for that.
const gatherTime = time.Millisecond

// gather pauses after events that have closely followed the previous message.
func (w *watchSender) gather(ctx context.Context, interval time.Duration) {
	if delay := w.fleetDelay(); interval < delay {
		w.heartbeats.pause(ctx, delay)
	} else if interval < gatherTime/4 {
		time.Sleep(gatherTime)
	}
}

// sendBytes is how many bytes of responses are sent together: enough that the cost of
// sending is small.
const sendBytes = 32 << 10

// sendAll sends a message and those that more returns. It asks for the next message before it sends, because the stream
// releases its events after the last one. A client that does not read would otherwise hold them beside their encoding.
func (w *watchSender) sendAll(m watch.Message, more func() (watch.Message, bool, error)) (err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since, w.sentEvents = time.Now(), false
	w.fill(&w.header)
	for ok := true; ok; m, ok, err = more() {
		if outdated := outdatedLogin(m); outdated != nil {
			return cmp.Or(w.send(), outdated)
		}
		if w.responses.Bytes() >= sendBytes {
			if err := w.send(); err != nil {
				return err
			}
		}
		if m.Large == nil {
			w.add(m)
		} else if err := w.sendLarge(m); err != nil {
			return err
		}
	}
	if err != nil {
		return err
	}
	return w.send()
}

// outdatedLogin returns an error if a message cancels a watcher because its client must log in again. That concerns all
// watchers of the stream, and ends it: client libraries deliver the error of a stream, but often not the reason for a
// cancellation.
func outdatedLogin(m watch.Message) error {
	if !m.Canceled || m.Created {
		return nil
	}
	for _, f := range []*fault.Fault{fault.UserEmpty, fault.InvalidAuthToken, fault.AuthOldRevision} {
		if strings.HasSuffix(m.Reason, f.Text) {
			return f
		}
	}
	return nil
}

// describe sets the fields of the response for a message, except its events.
func (w *watchSender) describe(m watch.Message) {
	w.header.Revision = int64(m.Revision)
	w.response.Header, w.response.WatchId = &w.header, m.ID
	w.response.Created, w.response.Canceled, w.response.CancelReason = m.Created, m.Canceled, m.Reason
	w.response.CompactRevision, w.response.Fragment = int64(m.Compacted), false
}

// add adds the responses for a message: several if the watcher wants fragments.
func (w *watchSender) add(m watch.Message) {
	w.describe(m)
	w.events += len(m.Events)
	w.sentEvents = w.sentEvents || len(m.Events) > 0
	if m.Progress() {
		w.progress = true
	} else if len(m.Events) == 0 {
		w.control = true
	}
	switch extension := w.extensionOf(m); {
	case extension != nil:
		w.responses.Add(func(out []byte) []byte { return extension.Append(wire.AppendWatch(out, &w.response)) })
		return
	case m.Same && w.encoded != nil:
		w.responses.Add(func(out []byte) []byte { return append(wire.AppendWatch(out, &w.response), w.encoded...) })
		return
	case !m.Fragment:
		w.addEvents(m.Events)
		return
	}
	left := m.Events
	for {
		n := fragment(left, w.options.ResponseBytesMax)
		w.response.Fragment = n < len(left)
		w.addEvents(left[:n])
		w.encoded = nil
		if left = left[n:]; len(left) == 0 {
			return
		}
	}
}

func (w *watchSender) addEvents(events []watch.Event) {
	w.responses.Add(func(out []byte) []byte {
		out = wire.AppendWatch(out, &w.response)
		before := len(out)
		for i := range events {
			out = wire.AppendEvent(out, kind(&events[i]), events[i].Pair, events[i].Previous)
		}
		if len(events) > 0 {
			w.encoded = out[before:]
		}
		return out
	})
}

// send sends the responses.
func (w *watchSender) send() error {
	w.encoded = nil
	if err := w.stream.SendMsg(&w.responses); err != nil {
		return err
	}
	took := time.Since(w.since).Seconds()
	if w.events > 0 {
		w.metrics.events.Observe(took)
		w.metrics.event.Observe(took / float64(w.events))
	}
	if w.control {
		w.metrics.control.Observe(took)
	}
	if w.progress {
		w.metrics.progress.Observe(took)
	}
	w.since, w.events, w.control, w.progress = time.Now(), 0, false, false
	return nil
}

// fragment returns how many events fit into a size, but at least one.
func fragment(events []watch.Event, bytesMax int) int {
	size := 0
	for i := range events {
		if size += wire.EventBytes(kind(&events[i]), events[i].Pair, events[i].Previous); size >= bytesMax && i > 0 {
			return i
		}
	}
	return len(events)
}

func kind(e *watch.Event) mvccpb.Event_EventType {
	if e.Deleted {
		return mvccpb.Event_DELETE
	}
	return mvccpb.Event_PUT
}
