package cluster

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/resume"
)

// watcher is the Watcher of etcd's client library, with watches that never end without an error.
//
// The library closes the channel of a watcher that its server has canceled, and discards the reason and all unread
// events. So watchStream passes such a cancellation through the library as a notification with a reason.
//
// The library also loses track of a watcher that its server has rejected. If the stream ends at that moment, for example with its
// last other watcher, the library deadlocks, and all later watches block. So a rejection passes through it as a confirmation with a
// reason.
type watcher struct {
	clientv3.Watcher
	open    context.Context // ends with Close
	close   context.CancelFunc
	mu      sync.Mutex // orders additions to running before the wait of Close
	running sync.WaitGroup

	abandoned abandonedWatchers
}

func newWatcher(c *Conn) *watcher {
	w := &watcher{Watcher: clientv3.NewWatchFromWatchClient(watchClient{c}, c.Client)}
	w.open, w.close = context.WithCancel(c.Ctx())
	w.abandoned.latest = map[string]chan struct{}{}
	return w
}

// Watch returns once the server has confirmed the watcher, or ctx has ended.
//
// The library forgets a watcher whose context ends before the confirmation, and does not cancel it at the server until it
// has an event. So the library's context ends only after the confirmation.
func (w *watcher) Watch(ctx context.Context, key string, o ...clientv3.OpOption) clientv3.WatchChan {
	to, confirmed := make(chan clientv3.WatchResponse, 1), make(chan struct{})
	wantsConfirmation := clientv3.OpWatch(key, o...).IsCreatedNotify()
	started := w.abandoned.wait(ctx) && w.start(func() {
		defer close(to)
		detached, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		from := w.Watcher.Watch(detached, key, append(slices.Clip(o), clientv3.WithCreatedNotify())...)
		w.abandoned.confirm(ctx, confirmed)
		defer context.AfterFunc(ctx, cancel)()
		w.relay(ctx, from, to, wantsConfirmation)
	})
	if started {
		select {
		case <-confirmed:
			return to
		case <-ctx.Done():
			w.abandoned.add(ctx, confirmed)
		}
	}
	closed := make(chan clientv3.WatchResponse)
	close(closed)
	return closed
}

// start runs a function on a goroutine for which Close waits. It fails after Close.
func (w *watcher) start(run func()) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open.Err() != nil {
		return false
	}
	w.running.Go(run)
	return true
}

// relay passes on the responses of a watch until it is canceled.
func (w *watcher) relay(ctx context.Context, from clientv3.WatchChan, to chan<- clientv3.WatchResponse, wantsConfirmation bool) {
	for ended := false; !ended; {
		r, ok := <-from
		if !ok && (ctx.Err() != nil || w.open.Err() != nil) {
			return
		}
		switch {
		case r.Created && r.CancelReason != "":
			r = rejection(r.CancelReason).response()
		case r.Created && !wantsConfirmation:
			continue
		case !ok: // the library waits only briefly for a slow reader to take the error of a stream
			r = clientv3.WatchResponse{Header: new(pb.ResponseHeader), CancelReason: "the watch stream has failed"}
		}
		r.Canceled = r.Canceled || r.CancelReason != ""
		ended = r.Canceled
		select {
		case to <- r:
		case <-ctx.Done():
			return
		case <-w.open.Done():
			return
		}
	}
}

// A rejection is the reason for which a server has rejected a watcher. As a pb.WatchClient, it fails with that text.
type rejection string

func (r rejection) Watch(context.Context, ...grpc.CallOption) (pb.Watch_WatchClient, error) {
	return nil, errors.New(string(r))
}

// response returns what the library delivers for a rejection. Its error is in a field that only the library can set.
func (r rejection) response() clientv3.WatchResponse {
	w := clientv3.NewWatchFromWatchClient(r, nil)
	defer w.Close()
	return <-w.Watch(context.Background(), "")
}

func (w *watcher) Close() error {
	w.mu.Lock()
	w.close()
	w.mu.Unlock()
	defer w.running.Wait()
	return w.Watcher.Close()
}

// watchClient gives etcd's client library streams that resume by themselves. The library's own resumption gives up at a
// member without a leader, and can deliver an event from before the start of the watch.
type watchClient struct{ conn *Conn }

func (c watchClient) Watch(ctx context.Context, o ...grpc.CallOption) (pb.Watch_WatchClient, error) {
	return watchStream{resumed: resume.Watch(ctx, resume.Options{
		Open:        func(ctx context.Context) (pb.Watch_WatchClient, error) { return c.conn.Store.Watch.Watch(ctx, o...) },
		Resumes:     isBreak,
		LeaderWait:  c.conn.Timeout,
		LogsIn:      c.conn.login != nil,
		Transparent: true,
	})}, nil
}

// isBreak reports whether a stream has ended because of its connection or its member.
func isBreak(err error) bool {
	return status.Code(err) == codes.Unavailable || status.Code(err) == codes.Internal
}

type watchStream struct {
	grpc.ClientStream // nil: the library calls only Send and Recv
	resumed           *resume.Stream
}

func (s watchStream) Recv() (*pb.WatchResponse, error) {
	r, err := s.resumed.Recv()
	switch {
	case err != nil || !r.Canceled:
	case r.Created && (r.CancelReason != "" || r.CompactRevision == 0): // see watcher
		r.Canceled, r.CancelReason = false, cmp.Or(r.CancelReason, "the server has rejected the watch")
	case r.CancelReason != "" && r.CompactRevision == 0:
		r.Canceled, r.CancelReason = false, kvstore.ParseCancelReason(r.CancelReason).Message()
	}
	return r, err
}

func (s watchStream) Send(r *pb.WatchRequest) error {
	s.resumed.Send(r)
	return nil
}
