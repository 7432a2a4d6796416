package merge

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// KeepAliveOptions configures the forwarding of lease renewals. Only Upstream is required.
type KeepAliveOptions struct {
	Upstream grpc.ClientConnInterface // opens streams to a healthy member
	Metrics  *metric.Registry         // default: not exported
	Logger   *slog.Logger             // default: none
}

// KeepAlives serves the keep-alive calls of clients.
type KeepAlives struct {
	// Immutable after New.
	options KeepAliveOptions
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	running sync.WaitGroup
	metrics keepAliveMetrics

	mu struct {
		sync.Mutex
		renewers map[string]*renewer // by identity
	}
}

// NewKeepAlives returns KeepAlives without clients. The caller closes them.
func NewKeepAlives(o KeepAliveOptions) *KeepAlives {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	k := &KeepAlives{options: o, metrics: newKeepAliveMetrics(o.Metrics)}
	k.ctx, k.cancel = context.WithCancel(context.Background())
	k.mu.renewers = map[string]*renewer{}
	return k
}

// Shutdown ends the calls of all clients with the error of a stopped server.
func (k *KeepAlives) Shutdown() {
	k.cancel()
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, r := range k.mu.renewers {
		for c := range r.clients {
			c.out.end(refusal(fault.Stopped))
		}
	}
}

// Close ends all streams to members and waits for them. It must be called after
// the last client call has ended.
func (k *KeepAlives) Close() {
	k.cancel()
	k.running.Wait()
}

// renewer is a keep-alive stream to a member for all clients with the same identity. Its
// fields are under KeepAlives.mu.
type renewer struct {
	of     *KeepAlives
	id     string
	ctx    context.Context // ends with the last client
	cancel context.CancelFunc
	wake   chan struct{} // capacity 1: queue is not empty

	clients map[*leaseClient]struct{}
	leases  map[int64]*renewal
	queue   []int64 // leases to renew
}

// renewal is a keep-alive that has no response yet.
type renewal struct {
	waiting []*leaseClient // receive the next response
	next    []*leaseClient // arrived after the request was sent, and receive the response after that
}

// leaseClient is the keep-alive call of a client.
type leaseClient struct {
	renewer *renewer
	out     *outbox[*pb.LeaseKeepAliveResponse]

	// Under KeepAlives.mu.
	pending int  // responses to come
	noMore  bool // the client has ended its requests
}

// endIfDone ends the call of a client that has received all responses.
func (c *leaseClient) endIfDone() {
	if c.noMore && c.pending == 0 {
		c.out.end(io.EOF)
	}
}

// keepAlivesMax limits the unread responses of a client.
const keepAlivesMax = 10_000

// LeaseKeepAlive serves the keep-alive call of a client.
func (k *KeepAlives) LeaseKeepAlive(stream grpc.BidiStreamingServer[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]) error {
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	c := k.register(stream.Context())
	defer k.unregister(c)
	slots := make(chan struct{}, keepAlivesMax)
	// As in Watch, this goroutine outlives the call for a moment.
	go func() {
		if err := k.receive(ctx, stream, c, slots); err != nil {
			cancel(err)
		}
	}()
	for {
		all, err := c.out.take(ctx)
		for _, m := range all {
			<-slots
			if err = stream.Send(m); err != nil {
				break
			}
		}
		if err == nil {
			continue
		}
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if errors.Is(err, context.Canceled) {
			return refusal(fault.RequestCanceled)
		}
		return err
	}
}

// receive processes the requests of a client. A client that ends its requests
// still receives its responses.
func (k *KeepAlives) receive(ctx context.Context, stream grpc.BidiStreamingServer[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse], c *leaseClient, slots chan struct{}) error {
	for {
		q, err := stream.Recv()
		if err == io.EOF {
			k.mu.Lock()
			defer k.mu.Unlock()
			c.noMore = true
			c.endIfDone()
			return nil
		}
		if err != nil {
			return err
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		k.renew(c, q.ID)
	}
}

func (k *KeepAlives) register(ctx context.Context) *leaseClient {
	id, headers := identity(ctx)
	k.mu.Lock()
	defer k.mu.Unlock()
	r := k.mu.renewers[id]
	if r == nil {
		r = &renewer{of: k, id: id, wake: make(chan struct{}, 1), clients: map[*leaseClient]struct{}{}, leases: map[int64]*renewal{}}
		r.ctx, r.cancel = context.WithCancel(metadata.NewOutgoingContext(k.ctx, headers))
		k.mu.renewers[id] = r
		k.running.Go(r.run)
	}
	c := &leaseClient{renewer: r, out: newOutbox[*pb.LeaseKeepAliveResponse]()}
	r.clients[c] = struct{}{}
	if k.ctx.Err() != nil {
		c.out.end(refusal(fault.Stopped))
	}
	return c
}

// unregister removes a client.
func (k *KeepAlives) unregister(c *leaseClient) {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := c.renewer
	delete(r.clients, c)
	if len(r.clients) == 0 {
		r.close()
	}
}

func (r *renewer) close() {
	r.cancel()
	if r.of.mu.renewers[r.id] == r {
		delete(r.of.mu.renewers, r.id)
	}
}

func (k *KeepAlives) renew(c *leaseClient, lease int64) {
	k.metrics.received.Inc()
	k.mu.Lock()
	defer k.mu.Unlock()
	r := c.renewer
	if _, there := r.clients[c]; !there {
		return
	}
	c.pending++
	if l := r.leases[lease]; l != nil {
		l.next = append(l.next, c)
		return
	}
	r.leases[lease] = &renewal{waiting: []*leaseClient{c}}
	r.send(lease)
}

func (r *renewer) send(lease int64) {
	r.queue = append(r.queue, lease)
	wake.Up(r.wake)
}

// run keeps the stream connected until the last client has left.
func (r *renewer) run() {
	var retry pause.Backoff
	var leaderless time.Time // when the current series of errors without a leader began, or zero
	for {
		received, err := r.serve()
		if r.ctx.Err() != nil {
			return
		}
		if received {
			retry, leaderless = pause.Backoff{}, time.Time{}
		}
		if leaderless.IsZero() && isNoLeader(err) {
			leaderless = time.Now()
		}
		if final(err) && (!isNoLeader(err) || time.Since(leaderless) >= leaderWait) {
			r.fail(err)
			return
		}
		r.of.options.Logger.Debug("a stream to a member broke and is opened again", "error", err)
		if !retry.Wait(r.ctx) {
			return
		}
	}
}

// fail ends the calls of all clients.
func (r *renewer) fail(err error) {
	r.of.mu.Lock()
	defer r.of.mu.Unlock()
	for c := range r.clients {
		c.out.end(err)
	}
	r.close()
}

// serve opens a connection and uses it until it breaks. It reports whether
// anything was received.
func (r *renewer) serve() (received bool, err error) {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	stream, err := pb.NewLeaseClient(r.of.options.Upstream).LeaseKeepAlive(ctx)
	if err != nil {
		return false, err
	}
	// Renewing a lease twice does no harm.
	r.of.mu.Lock()
	r.queue = nil
	for lease := range r.leases {
		r.send(lease)
	}
	r.of.mu.Unlock()

	written := make(chan struct{})
	go func() {
		defer close(written)
		r.writeLoop(ctx, stream)
	}()
	defer func() {
		cancel()
		<-written
	}()
	for {
		m, err := stream.Recv()
		if err != nil {
			return received, err
		}
		received = true
		r.handle(m)
	}
}

func (r *renewer) writeLoop(ctx context.Context, stream pb.Lease_LeaseKeepAliveClient) {
	for {
		r.of.mu.Lock()
		out := r.queue
		r.queue = nil
		r.of.mu.Unlock()
		for _, lease := range out {
			if stream.Send(&pb.LeaseKeepAliveRequest{ID: lease}) != nil {
				return // Recv returns the reason
			}
			r.of.metrics.sent.Inc()
		}
		select {
		case <-r.wake:
		case <-ctx.Done():
			return
		}
	}
}

func (r *renewer) handle(m *pb.LeaseKeepAliveResponse) {
	r.of.mu.Lock()
	defer r.of.mu.Unlock()
	l := r.leases[m.ID]
	if l == nil {
		return
	}
	for _, c := range l.waiting {
		c.out.put(m, controlBytes)
		c.pending--
		c.endIfDone()
	}
	if l.waiting, l.next = l.next, nil; len(l.waiting) == 0 {
		delete(r.leases, m.ID)
		return
	}
	r.send(m.ID)
}
