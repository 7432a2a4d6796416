// Package view keeps a local copy of a range of keys correct through compactions, restores, a replaced cluster and
// outages.
//
// A watch that resumes at its last revision is not enough: after a restore, the store reuses revisions, and the
// watch waits or skips changes without an error. So a watch only moves from a failed member to a working one of the
// same store. After any other break all keys are read again, unless Options.Load is set.
// A proxy may hide the break, so a periodic linearizable read also checks that the store is
// still the same one, and that the watch has caught up with it.
//
//	V1: after each Update, the copy equals the range at one revision.
//	V2: a copy that stops following the store is reported within Options.ProbeInterval plus Options.Timeout.
package view

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/rules/lineage"
)

const (
	progressInterval = 50 * time.Millisecond // first delay between progress requests, which a lagging watch ignores

	// historyProbes is the number of probes per comparison of the history ID. The comparison matters only behind a
	// proxy, if a restored store has caught up with the old revision between two probes.
	historyProbes = 5

	pageBytes = 4 << 20
)

// Update is a change of the copy.
type Update struct {
	Revision int64

	// Reset says that Events are the puts of all keys, which replace the copy. The first Update is one, and so is
	// the first after a failure. Its Revision may be lower than earlier ones.
	Reset bool

	// Events are whole revisions, in order. An Update without any confirms that the copy is current.
	Events []*mvccpb.Event

	// Header is that of the response with the events. Follow sets it for resets and events.
	Header *pb.ResponseHeader

	// History is the store's history ID, or zero if that is unknown. Follow sets it for resets.
	History lineage.ID
}

// ResetTo returns the Update that replaces a copy with the keys at a revision.
func ResetTo(kvs []*mvccpb.KeyValue, revision int64) Update {
	u := Update{Revision: revision, Reset: true, Events: make([]*mvccpb.Event, len(kvs))}
	for i, kv := range kvs {
		u.Events[i] = &mvccpb.Event{Kv: kv}
	}
	return u
}

// Options configures Follow. Key and Apply are required.
type Options struct {
	Key, End string        // as in a range request; see Prefix
	Timeout  time.Duration // limits each request, and the time for the watch to catch up; default 3 s

	ProbeInterval time.Duration // time between the checks that the copy is current; default 1 s

	// Current, if not nil, is called after each reset and each check, possibly on another goroutine: Apply has
	// received all changes that were made before asOf. A value on Probe starts the next check early.
	Current func(asOf time.Time)
	Probe   <-chan struct{}

	// Apply receives the updates. An error ends Follow. While Apply runs, changes wait.
	Apply func(Update) error

	// Load, if not nil, replaces the resets of a copy that is not kept in memory. It copies the range, and returns the
	// revision after which Apply must receive the changes. An error ends Follow. A broken watch is then resumed if the
	// store is the same. Otherwise Load is called again, with ErrReplaced or rpctypes.ErrCompacted as the cause.
	Load func(ctx context.Context, cause error) (revision int64, err error)

	// Failed is called after each failed attempt to follow the store: the copy may be stale until the next Update.
	// An error ends Follow. By default, Follow ends if the user lacks the permission, and retries otherwise.
	Failed func(error) error
}

// Prefix returns Key and End for all keys with a prefix.
func Prefix(prefix string) (key, end string) { return cmp.Or(prefix, "\x00"), coord.PrefixEnd(prefix) }

// stop wraps an error of Options.Apply or Options.Load.
type stop struct{ error }

// Follow calls o.Apply and o.Failed, on the caller's goroutine, until ctx ends or one of them returns an error.
// The connection of the store should reconnect at least once a second.
func Follow(ctx context.Context, store coord.Store, o Options) error {
	o.Timeout = cmp.Or(o.Timeout, 3*time.Second)
	o.ProbeInterval = cmp.Or(o.ProbeInterval, time.Second)
	if o.Current == nil {
		o.Current = func(time.Time) {}
	}
	var retry failover.Backoff
	for at := new(position); ; {
		err := session(ctx, store, o, at)
		if s := (stop{}); errors.As(err, &s) {
			return s.error
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case coord.Is(err, rpctypes.ErrCompacted):
			at.lost = rpctypes.ErrCompacted
			continue
		case errors.Is(err, failover.ErrAbandoned): // another member works
		case o.Failed != nil:
			if err := o.Failed(err); err != nil {
				return err
			}
		case coord.Is(err, rpctypes.ErrPermissionDenied):
			return err
		}
		if !retry.Wait(ctx) {
			return ctx.Err()
		}
	}
}

// Read returns all keys of a range at one revision, in pages, and the header of the first response. The timeout
// applies to each page.
func Read(
	ctx context.Context, store coord.Store, key, end string, timeout time.Duration,
) (kvs []*mvccpb.KeyValue, header *pb.ResponseHeader, err error) {
	return read(ctx, store, key, end, timeout, 0)
}

// ErrTooLarge is returned for a range that exceeds the limit of a Polls.
var ErrTooLarge = errors.New("the keys and values are too large")

func read(
	ctx context.Context, store coord.Store, key, end string, timeout time.Duration, bytesMax int64,
) (kvs []*mvccpb.KeyValue, header *pb.ResponseHeader, err error) {
	request := &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end), Limit: 100}
	for total := int64(0); ; {
		limited, cancel := context.WithTimeout(ctx, timeout)
		page, err := store.KV.Range(limited, request)
		cancel()
		if err != nil {
			return nil, nil, err
		}
		if header == nil {
			header = page.Header
		}
		kvs = append(kvs, page.Kvs...)
		size := int64(1)
		for _, kv := range page.Kvs {
			size += int64(len(kv.Key) + len(kv.Value))
		}
		if total += size; bytesMax > 0 && total > bytesMax {
			return nil, nil, ErrTooLarge
		}
		if !page.More || len(page.Kvs) == 0 {
			return kvs, header, nil
		}
		request = &pb.RangeRequest{
			Key: []byte(string(kvs[len(kvs)-1].Key) + "\x00"), RangeEnd: request.RangeEnd, Revision: header.Revision,
			Limit: min(max(int64(len(page.Kvs))*pageBytes/size, 1), 10_000),
		}
	}
}

// session makes the copy valid, and follows the changes until something fails. It advances at.
func session(ctx context.Context, store coord.Store, o Options, at *position) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// Read the history ID before the keys: a restore between the two then only causes a redundant reload.
	history, err := historyOf(ctx, store, o.Timeout)
	if err != nil {
		return err
	}
	begin := at.restart
	if o.Load != nil {
		begin = at.resume
	}
	if err := begin(ctx, store, o, history); err != nil {
		return err
	}
	at.history = cmp.Or(at.history, history)

	f := follower{
		options: o, store: store, first: *at, history: at.history,
		responses: make(chan *pb.WatchResponse), targets: make(chan int64), reached: make(chan struct{}, 1),
	}
	f.revision.Store(at.revision)
	wg.Go(func() { cancel(f.probe(ctx)) })
	f.stream = watch(ctx, store, func(err error) bool { return errors.Is(err, failover.ErrAbandoned) && f.isSameStore(ctx) })
	wg.Go(func() { cancel(f.receive(ctx)) })
	err = f.apply(ctx)
	at.revision = f.revision.Load()
	if errors.Is(err, ErrReplaced) {
		at.lost = ErrReplaced
	}
	return err
}

// requireLeader returns the context of a stream that a member ends when it loses its leader.
func requireLeader(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
}

func watch(ctx context.Context, store coord.Store, resumes func(error) bool) *resume.Stream {
	open := func(ctx context.Context) (pb.Watch_WatchClient, error) { return store.Watch.Watch(ctx) }
	return resume.Watch(requireLeader(ctx), resume.Options{Open: open, Resumes: resumes})
}

func createRequest(key, end string, from int64) *pb.WatchRequest {
	return resume.Create(&pb.WatchCreateRequest{Key: []byte(key), RangeEnd: []byte(end), StartRevision: from})
}

// follower is one watch, and the checks that it is current.
type follower struct {
	// Immutable once the goroutines that use them have started.
	options Options
	store   coord.Store
	first   position // the position at which the watch starts
	stream  *resume.Stream

	responses chan *pb.WatchResponse
	targets   chan int64    // revisions that the store has reached
	reached   chan struct{} // the copy has reached the last target

	history  lineage.ID   // owned by probe
	revision atomic.Int64 // the revision of the copy; written by apply
}

// isSameStore reports whether the store certainly continues the history of the copy.
func (f *follower) isSameStore(ctx context.Context) bool {
	at := f.first
	at.revision = f.revision.Load()
	history, err := historyOf(ctx, f.store, f.options.Timeout)
	if err != nil || history.IsZero() || at.history.IsZero() {
		return false
	}
	header, err := currentHeader(ctx, f.store, f.options)
	return err == nil && at.isIn(header, history)
}

func (f *follower) receive(ctx context.Context) error {
	for {
		r, err := f.stream.Recv()
		if err != nil {
			return err
		}
		select {
		case f.responses <- r:
		case <-ctx.Done():
			return nil
		}
	}
}

// ErrReplaced means that the revisions of the copy have another meaning in the store.
var ErrReplaced = errors.New("the store was restored or replaced")

var errBehind = errors.New("the watch does not keep up with the store")

// historyOf returns the history ID of the store, which is zero if the store has none or does not tell this user.
func historyOf(ctx context.Context, store coord.Store, timeout time.Duration) (lineage.ID, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := pb.NewMaintenanceClient(store.Conn).Status(ctx, &pb.StatusRequest{})
	if coord.Is(err, rpctypes.ErrPermissionDenied) { // etcd may require root
		err = nil
	}
	return lineage.OfStatus(r).ID, err
}

// probe repeatedly asks the store for its revision, and waits until the copy has reached it.
func (f *follower) probe(ctx context.Context) error {
	for n := 1; ; n++ {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(f.options.ProbeInterval):
		case <-f.options.Probe:
		}
		seen, began := f.revision.Load(), time.Now()
		header, err := currentHeader(ctx, f.store, f.options)
		if err != nil {
			return err
		}
		if header.ClusterId != f.first.cluster || header.Revision < seen {
			return ErrReplaced
		}
		if n%historyProbes == 0 {
			history, err := historyOf(ctx, f.store, f.options.Timeout)
			if err != nil {
				return err
			}
			if history.Differs(f.history) {
				return ErrReplaced
			}
			f.history = cmp.Or(f.history, history)
		}
		select {
		case f.targets <- header.Revision:
		case <-ctx.Done():
			return nil
		}
		select {
		case <-f.reached:
			f.options.Current(began)
		case <-ctx.Done():
			return nil
		}
	}
}

// apply passes the responses of the watch to Options.Apply, and requests progress until the copy has reached the
// revision of the last probe.
func (f *follower) apply(ctx context.Context) error {
	f.stream.Send(createRequest(f.options.Key, f.options.End, max(f.first.revision+1, f.first.from)))
	var (
		target  int64            // the revision that the copy must reach, or 0
		again   <-chan time.Time // triggers the next progress request; nil without a target
		waited  time.Duration    // time spent on progress requests since the last event
		created bool
	)
	for {
		update := Update{}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case target = <-f.targets:
			again, waited = time.After(0), 0
			if target <= f.revision.Load() {
				update.Revision = f.revision.Load()
			}
		case <-again:
			if waited >= f.options.Timeout {
				return errBehind
			}
			// The delay doubles, so that many clients do not add to the load of a member that is already slow.
			delay := min(progressInterval+waited, time.Second, f.options.Timeout-waited)
			again, waited = time.After(delay), waited+delay
			if created {
				f.stream.Send(resume.Progress())
			}
		case r := <-f.responses:
			switch {
			case r.CompactRevision != 0:
				return rpctypes.ErrCompacted
			case r.Canceled:
				return cancelError(r.CancelReason)
			case r.Created:
				created = true
			case len(r.Events) > 0:
				update = Update{Revision: r.Events[len(r.Events)-1].Kv.ModRevision, Events: r.Events, Header: r.Header}
				waited = 0
			case r.Header.GetRevision() > f.revision.Load():
				update.Revision = r.Header.Revision
			}
		}
		if update.Revision == 0 {
			continue
		}
		f.revision.Store(update.Revision)
		if err := f.options.Apply(update); err != nil {
			return stop{err}
		}
		if target != 0 && update.Revision >= target {
			target, again = 0, nil
			f.reached <- struct{}{}
		}
	}
}

// cancelError converts the reason for which the store has canceled a watcher, the text of a gRPC error.
func cancelError(reason string) error {
	if _, text, ok := strings.Cut(reason, " desc = "); ok {
		reason = text
	}
	if reason == rpctypes.ErrPermissionDenied.Error() {
		return rpctypes.ErrGRPCPermissionDenied
	}
	return status.Error(codes.Unavailable, cmp.Or(reason, "the store has canceled the watch"))
}
