package merge

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/wire"
	"github.com/kvorum/kvorum/internal/proxy/namespace"
	"github.com/kvorum/kvorum/internal/system/simhook"
	"github.com/kvorum/kvorum/internal/system/wake"
	"github.com/kvorum/kvorum/internal/transport/responselimit"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// WatchOptions of Watches. Upstream is required.
type WatchOptions struct {
	// Upstream opens streams to a healthy member, and ends them when the member
	// becomes unhealthy.
	Upstream grpc.ClientConnInterface

	Limit responselimit.Limit // memory limit for the events of one revision; default: none

	Pacer *Pacer // default: clients are not paced

	Namespace     namespace.Prefix
	QueueBytesMax int              // maximum size of the responses queued for one client; default 8 MiB
	ResponseMax   int              // bytes of events in a fragment; default 2 MiB
	Metrics       *metric.Registry // default: not exported
	Logger        *slog.Logger     // default: none
}

// Watches serves the watch calls of clients.
type Watches struct {
	pb.UnimplementedWatchServer

	// Immutable after New.
	options WatchOptions
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	running sync.WaitGroup
	metrics watchMetrics

	seen      atomic.Pointer[storeRevision]
	gathering chan struct{} // holds a value while the fragments of a response are received

	mu struct {
		sync.Mutex
		groups map[string]*group // by identity
	}
}

// storeRevision is the latest known revision of a cluster.
type storeRevision struct {
	cluster  uint64
	revision int64
}

// NewWatches returns Watches without clients. The caller closes them.
func NewWatches(o WatchOptions) *Watches {
	if o.QueueBytesMax == 0 {
		o.QueueBytesMax = simhook.Apply(simhook.ProxyQueue, 8<<20)
	}
	if o.ResponseMax == 0 {
		o.ResponseMax = 2 << 20
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Pacer == nil {
		o.Pacer = NewPacer(func() int64 { return 0 }, func() *heartbeatpb.Offer { return nil })
	}
	if o.Limit == 0 {
		o.Limit = responselimit.None
	}
	w := &Watches{options: o, metrics: newWatchMetrics(o.Metrics), gathering: make(chan struct{}, 1)}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	w.seen.Store(new(storeRevision))
	w.mu.groups = map[string]*group{}
	return w
}

// Shutdown ends the calls of all clients with the error of a stopped server.
func (w *Watches) Shutdown() {
	w.cancel()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range w.mu.groups {
		for s := range g.clients {
			s.out.end(refusal(fault.Stopped))
		}
	}
}

// Close ends all streams to members and waits for them. It must be called after
// the last client call has ended.
func (w *Watches) Close() {
	w.cancel()
	w.running.Wait()
}

func refusal(f *fault.Fault) error { return status.Error(codes.Code(f.Code), f.Text) }

// ObserveRevision records that a client received a response of this revision.
// Watchers without a start revision that are created later receive only later
// events.
func (w *Watches) ObserveRevision(cluster uint64, revision int64) {
	for {
		now := w.seen.Load()
		if now.cluster == cluster && now.revision >= revision {
			return
		}
		if w.seen.CompareAndSwap(now, &storeRevision{cluster, revision}) {
			return
		}
	}
}

// BeginRead returns a function for the revision of a linearizable read that begins now. If the proxy has seen a later one
// before, the store has begun anew with the same cluster ID. Then new watchers must not wait for revisions after the old ones.
func (w *Watches) BeginRead() func(cluster uint64, revision int64) {
	before := w.seen.Load()
	return func(cluster uint64, revision int64) {
		if cluster == before.cluster && revision < before.revision {
			w.beginAnew(before, revision)
		}
	}
}

func (w *Watches) beginAnew(before *storeRevision, revision int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for {
		now := w.seen.Load()
		if now.cluster != before.cluster || now.revision < before.revision {
			return // another read has already detected the reset
		}
		if w.seen.CompareAndSwap(now, &storeRevision{before.cluster, revision}) {
			break
		}
	}
	w.options.Logger.Warn("the store was restored or replaced: clients that watched it must read again", "revision", revision, "former", before.revision)
	for _, g := range w.mu.groups {
		g.header = nil
		for s := range g.clients {
			for _, x := range s.watchers {
				x.floor = min(x.floor, revision)
			}
		}
		if g.main == nil {
			continue
		}
		// New watchers would join these cursors, which wait for revisions of the old store.
		for c := range maps.Clone(g.main.cursors) {
			if c.next > revision+1 {
				for x := range w.release(c) {
					w.join(x)
				}
			}
		}
	}
}

// group holds the watchers of all clients with the same identity.
type group struct {
	of      *Watches
	id      string
	headers metadata.MD // pass the credentials to members

	// All under Watches.mu.
	accepted      bool // a member has accepted the credentials
	clients       map[*clientStream]struct{}
	cursors       map[spec][]*cursor
	main          *memberStream // the stream for synced cursors; nil if there are none
	header        *pb.ResponseHeader
	wantProgress  map[*clientStream]struct{} // have requested a progress report
	awaitProgress map[*clientStream]struct{} // receive the next progress report

	offered    bool              // a member has offered heartbeats
	heartbeats []clientHeartbeat // not sent yet
	forwarding bool              // a goroutine runs Watches.forwardHeartbeats
}

// clientStream is the watch call of a client.
type clientStream struct {
	group *group
	out   *outbox[response]

	// Under Watches.mu.
	watchers map[int64]*watcher
	nextID   int64
	creating []*watcher            // in the order of their requests, from the first that has no response; see reject
	paused   map[*watcher]struct{} // continue when the client has read its queue

	expectsOrder    bool // a member's response to its probe has told it that progress reports follow their events
	awaitsHeartbeat bool

	// Read without the lock.
	anyPaused atomic.Bool
	bytes     atomic.Int64 // estimated memory of the watchers
}

// response is a response to a client. The encoding of its events is shared between watchers.
type response struct {
	*pb.WatchResponse // without events
	events            []byte
	extension         []byte // an encoded heartbeatpb.Extension
}

// spec is what a watcher watches, without its start revision.
type spec struct {
	key, end                  string
	previous, noPut, noDelete bool
}

// watcher is a watcher of a client.
type watcher struct {
	// Immutable.
	client                   *clientStream
	id                       int64
	spec                     spec
	progressNotify, fragment bool
	fromNow                  bool // it has no start revision

	// Under Watches.mu.
	next      int64   // first revision that was not sent; 0: the next one, not known yet
	floor     int64   // with fromNow: revision that the client may have seen already
	announced bool    // its creation was sent to the client
	cursor    *cursor // nil while paused

	rejection *pb.WatchResponse // set if it was not created
}

// bytes estimates the memory of a watcher.
func (x *watcher) bytes() int64 { return int64(256 + len(x.spec.key) + len(x.spec.end)) }

// duplicateID is etcd's error text.
const (
	duplicateID = "mvcc: duplicate watch ID provided on the WatchStream"
	noID        = -1
)

type watchStream = grpc.BidiStreamingServer[pb.WatchRequest, pb.WatchResponse]

// Watch serves the watch call of a client.
func (w *Watches) Watch(stream watchStream) error {
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	s := w.register(stream.Context())
	defer w.unregister(s)
	// This goroutine outlives the call for a moment, because only the end of
	// the call interrupts Recv.
	go func() {
		if err := w.receive(ctx, stream, s); err != nil {
			cancel(err)
		}
	}()
	for {
		all, err := s.out.take(ctx)
		if err == nil {
			err = sendAll(stream, all)
		}
		if err == nil {
			w.resume(s)
			continue
		}
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		if errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled {
			return refusal(fault.WatchCanceled)
		}
		return err
	}
}

// sendBytes is how many bytes of responses are sent together: enough that the cost of sending is
// small.
const sendBytes = 32 << 10

// sendAll sends responses together, because a client often has several watchers of a key.
func sendAll(stream watchStream, all []response) error {
	var encoded rpc.Messages
	for i, r := range all {
		if len(r.events) > simhook.Apply(simhook.ProxyWhole, inPiecesBytes) {
			simhook.ProxyWhole.Reach()
			if err := stream.SendMsg(&encoded); err != nil {
				return err
			}
			if err := sendLarge(stream, r); err != nil {
				return err
			}
			continue
		}
		encoded.Add(func(out []byte) []byte {
			out = append(wire.AppendWatch(out, r.WatchResponse), r.events...)
			return append(out, r.extension...)
		})
		if encoded.Bytes() >= sendBytes || i == len(all)-1 {
			if err := stream.SendMsg(&encoded); err != nil {
				return err
			}
		}
	}
	return nil
}

// receive processes the requests of a client. A client may end its requests and
// continue to receive events.
func (w *Watches) receive(ctx context.Context, stream watchStream, s *clientStream) error {
	for {
		q, err := stream.Recv()
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = s.out.waitBelow(ctx, w.options.QueueBytesMax)
		}
		if err != nil {
			return err
		}
		if r := heartbeatpb.Of(q).GetRequest(); r != nil && len(s.group.headers[extension.HeartbeatHeader]) > 0 {
			w.heartbeatReceived(s, r)
		}
		switch q := q.RequestUnion.(type) {
		case *pb.WatchRequest_CreateRequest:
			if q.CreateRequest != nil {
				w.create(s, q.CreateRequest)
			}
		case *pb.WatchRequest_CancelRequest:
			if q.CancelRequest != nil {
				w.cancelWatcher(s, q.CancelRequest.WatchId)
			}
		case *pb.WatchRequest_ProgressRequest:
			w.progressRequested(s)
		}
		if err := rpc.SetHeldBytes(ctx, int(s.bytes.Load())); err != nil {
			return err
		}
	}
}

func (w *Watches) register(ctx context.Context) *clientStream {
	id, headers := identity(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	g := w.mu.groups[id]
	if g == nil {
		g = &group{
			of: w, id: id, headers: headers,
			clients: map[*clientStream]struct{}{}, cursors: map[spec][]*cursor{},
			wantProgress: map[*clientStream]struct{}{}, awaitProgress: map[*clientStream]struct{}{},
		}
		w.mu.groups[id] = g
	}
	s := &clientStream{group: g, out: newOutbox[response](), watchers: map[int64]*watcher{}, paused: map[*watcher]struct{}{}}
	g.clients[s] = struct{}{}
	if w.ctx.Err() != nil {
		s.out.end(refusal(fault.Stopped))
	}
	return s
}

func (w *Watches) unregister(s *clientStream) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, x := range s.watchers {
		w.remove(x)
	}
	g := s.group
	delete(g.wantProgress, s)
	delete(g.awaitProgress, s)
	delete(g.clients, s)
	if len(g.clients) == 0 {
		delete(w.mu.groups, g.id)
	}
}

func (w *Watches) create(s *clientStream, r *pb.WatchCreateRequest) {
	w.options.Namespace.Watch(r)
	if len(r.Key) == 0 {
		r.Key = []byte{0} // the smallest key
	}
	x := &watcher{
		client: s, id: r.WatchId, next: r.StartRevision,
		spec:           spec{key: string(r.Key), end: string(r.RangeEnd), previous: r.PrevKv},
		progressNotify: r.ProgressNotify, fragment: r.Fragment, fromNow: r.StartRevision == 0,
	}
	for _, filter := range r.Filters {
		switch filter {
		case pb.WatchCreateRequest_NOPUT:
			x.spec.noPut = true
		case pb.WatchCreateRequest_NODELETE:
			x.spec.noDelete = true
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ctx.Err() != nil {
		return
	}
	s.creating = append(s.creating, x)
	s.bytes.Add(x.bytes()) // the list keeps x even if it is rejected or canceled
	if _, taken := s.watchers[x.id]; taken && x.id != 0 {
		x.reject(&pb.WatchResponse{Header: w.headerOf(s.group), Canceled: true, CancelReason: duplicateID})
		return
	}
	if x.id == 0 {
		for taken := true; taken; s.nextID++ {
			x.id = s.nextID
			_, taken = s.watchers[x.id]
		}
	}
	s.watchers[x.id] = x
	s.bytes.Add(x.bytes())
	w.metrics.watchers.Add(1)
	w.metrics.merged.Add(1)
	x.floor = w.seen.Load().revision
	w.join(x)
}

// cancelWatcher cancels a watcher on the client's request.
func (w *Watches) cancelWatcher(s *clientStream, id int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	x := s.watchers[id]
	if x == nil {
		return
	}
	w.sendCreated(x) // clients expect it first
	w.remove(x)
	s.put(&pb.WatchResponse{Header: w.headerOf(s.group), WatchId: id, Canceled: true})
	w.requestProgress(s.group) // the remaining watchers may be synced
}

// remove removes a watcher.
func (w *Watches) remove(x *watcher) {
	delete(x.client.watchers, x.id)
	x.client.bytes.Add(-x.bytes())
	delete(x.client.paused, x)
	w.detach(x)
	w.metrics.watchers.Add(-1)
	w.metrics.merged.Add(-1)
}

// headerOf returns a header for responses that do not come from a member.
func (w *Watches) headerOf(g *group) *pb.ResponseHeader {
	seen := w.seen.Load()
	if g.header == nil {
		return &pb.ResponseHeader{ClusterId: seen.cluster, Revision: seen.revision}
	}
	return &pb.ResponseHeader{
		ClusterId: g.header.ClusterId, MemberId: g.header.MemberId, RaftTerm: g.header.RaftTerm,
		Revision: max(seen.revision, g.header.Revision),
	}
}

// controlBytes is the assumed size of a response without events.
const controlBytes = 128

func (s *clientStream) put(m *pb.WatchResponse) { s.out.put(response{WatchResponse: m}, controlBytes) }

func (w *Watches) sendCreated(x *watcher) {
	if x.announced {
		return
	}
	x.announced = true
	header := w.headerOf(x.client.group)
	if x.fromNow && x.next > 0 {
		header.Revision = x.next - 1 // where clients continue after a reconnect
	}
	created := &pb.WatchResponse{Header: header, WatchId: x.id, Created: true}
	x.client.out.put(response{WatchResponse: created, extension: w.offerTo(x.client)}, controlBytes)
	x.client.sendRejections()
}

// reject responds to the creation of x once all earlier creations have their responses. A rejection has no watch ID, so
// the client attributes it to its oldest pending request.
func (x *watcher) reject(m *pb.WatchResponse) {
	m.WatchId, m.Created = noID, true
	x.rejection = m
	x.client.sendRejections()
}

// sendRejections sends the rejections that no longer wait for an earlier creation.
func (s *clientStream) sendRejections() {
	for len(s.creating) > 0 && (s.creating[0].announced || s.creating[0].rejection != nil) {
		x := s.creating[0]
		s.creating[0], s.creating = nil, s.creating[1:]
		s.bytes.Add(-x.bytes())
		if x.rejection != nil {
			s.put(x.rejection)
		}
	}
}

// sendEvents queues events for x, and reports whether the caller must signal its client. Their
// encoding is shared between watchers.
func (w *Watches) sendEvents(x *watcher, header *pb.ResponseHeader, events []byte) (wake bool) {
	s := x.client
	waiting := 0
	for len(events) > 0 {
		n := len(events)
		if x.fragment && n > w.options.ResponseMax {
			n = fragmentBytes(events, w.options.ResponseMax)
		}
		m := response{WatchResponse: &pb.WatchResponse{Header: header, WatchId: x.id, Fragment: n < len(events)}, events: events[:n]}
		var first bool
		waiting, first = s.out.add(m, controlBytes+n)
		wake, events = wake || first, events[n:]
	}
	if s.group.offered {
		s.passNextProgress()
	}
	if waiting > w.options.QueueBytesMax {
		simhook.ProxyQueue.Reach()
		w.pause(x)
	}
	return wake
}

// eventsField is the field number of events in WatchResponse.
const eventsField = 11

// encode encodes events as the fields of a WatchResponse, to be shared by many
// responses.
func encode(events []*mvccpb.Event) (b []byte) {
	size := 0
	for _, e := range events {
		size += protowire.SizeTag(eventsField) + protowire.SizeBytes(proto.Size(e))
	}
	b = slices.Grow(b, size)
	for _, e := range events {
		b = protowire.AppendTag(b, eventsField, protowire.BytesType)
		b = protowire.AppendVarint(b, uint64(proto.MarshalOptions{UseCachedSize: true}.Size(e)))
		b, _ = proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(b, e) // cannot fail: the event was decoded before
	}
	return b
}

// pause detaches a watcher whose client does not read. It later continues where
// it stopped (MG3).
func (w *Watches) pause(x *watcher) {
	w.detach(x)
	x.client.paused[x] = struct{}{}
	x.client.anyPaused.Store(true)
	wake.Up(x.client.out.wake) // the client may have read its queue before anyPaused was set
}

// resume continues the paused watchers of s once its queue is empty.
func (w *Watches) resume(s *clientStream) {
	if !s.anyPaused.Load() || s.out.full(1) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	s.anyPaused.Store(false)
	paused := s.paused
	s.paused = map[*watcher]struct{}{}
	for x := range paused {
		w.join(x)
	}
}

// progressRequested records that a client wants to know the revision that all
// of its watchers have reached.
func (w *Watches) progressRequested(s *clientStream) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(s.watchers) > 0 {
		s.group.wantProgress[s] = struct{}{}
		w.requestProgress(s.group)
	}
}

// requestProgress requests a progress report for the clients whose watchers are
// synced. It does nothing while an earlier request is pending, because that
// report may be older than their last events.
func (w *Watches) requestProgress(g *group) {
	if g.main == nil || g.main.progressPending {
		return
	}
	for s := range g.wantProgress {
		if s.synced() {
			delete(g.wantProgress, s)
			g.awaitProgress[s] = struct{}{}
		}
	}
	if len(g.awaitProgress) > 0 {
		g.main.requestProgress()
	}
}

// synced reports whether all watchers of s receive their events from the main
// stream.
func (s *clientStream) synced() bool {
	for _, x := range s.watchers {
		if !x.announced || x.cursor == nil || x.cursor.stream != s.group.main || !x.cursor.running {
			return false
		}
	}
	return true
}

// sendProgress sends a progress report of the main stream to the clients that
// await it. One that may be ahead of events is withheld from clients that do not expect that.
func (w *Watches) sendProgress(g *group, header *pb.ResponseHeader, ordered bool) {
	var later []*clientStream
	for s := range g.awaitProgress {
		delete(g.awaitProgress, s)
		switch {
		case s.expectsOrder && !ordered:
		case !s.synced():
			g.wantProgress[s] = struct{}{}
		case s.startsAfter(header.Revision):
			later = append(later, s) // the next periodic report will serve it
		default:
			s.put(&pb.WatchResponse{Header: header, WatchId: noID})
		}
	}
	w.requestProgress(g)
	for _, s := range later {
		g.wantProgress[s] = struct{}{}
	}
}

// startsAfter reports whether a watcher of s starts at a revision that a progress
// report for the given one would not cover.
func (s *clientStream) startsAfter(revision int64) bool {
	for _, x := range s.watchers {
		if x.next > revision+1 {
			return true
		}
	}
	return false
}
