// Package view keeps a local copy of a range of keys correct through compactions, restores, a replaced cluster and
// outages.
//
// The simple design reads the range, watches it from the next revision, and resumes the watch whenever it breaks. That
// is correct for as long as a revision always means the same. But a restored or replaced store uses the same revisions for
// other changes. The watch then waits for a revision that lies in the future, or continues after changes that the copy
// has never had, and neither is an error.
//
// So a watch only moves from a failed member to a working one that has the same history ID. After any other break, the view
// reads all keys again, unless Options.Load is set.
//
// That still relies on the break, which a proxy may hide by resuming the watch itself. And a caller cannot tell a range
// that has not changed from a watch that has stopped. So a periodic linearizable read asks for the store's revision. If that
// is lower than the copy's was before the read, the store was replaced. If it is higher, the watch has to reach it within
// the timeout, by events or by a progress notification. All views of a kvstore.Store share one watch stream and one such
// probe (feed.go), which is also the client's heartbeat (probe.go).
//
//	V1: after each Update, the copy equals the range at one revision.
//	V2: a copy that stops following the store is reported within Options.ProbeInterval plus the longest
//	    Options.Timeout of the store's views, and the timeout of a heartbeat. The member's interval applies
//	    if it is longer than ProbeInterval, and extends the timeouts; see package pace.
package view

import (
	"cmp"
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/resume"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

const (
	progressInterval = 50 * time.Millisecond // first delay between the attempts to catch up with a probe

	// lineageProbes is the number of probes per comparison of the history ID. The comparison matters only behind a
	// proxy, if a restored store has caught up with the old revision between two probes.
	lineageProbes = 5

	pageBytes = 4 << 20
)

// QuotaDelayMax is the longest pause between two reloads of a range whose user is at its quota of watchers.
const QuotaDelayMax = 10 * time.Second

// Update is a change of the copy.
type Update struct {
	Revision int64

	// Reset says that Events are the puts of all keys, which replace the copy. The first Update is one, and so is
	// the first after a watch that could not be resumed. Its Revision may be lower than earlier ones.
	Reset bool

	// Events are whole revisions, in order. An Update without any confirms that the copy is current.
	Events []*mvccpb.Event

	// Header is that of the response with the events. Follow sets it for resets and events.
	Header *pb.ResponseHeader

	// Lineage is the store's history ID, or zero if that is unknown. Follow sets it for resets.
	Lineage lineage.ID

	// Replaced says that a reset comes from another store than the earlier updates, or from a restored one. A key that it
	// lacks may then never have been deleted; see lineage.Gap.
	Replaced bool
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

	ProbeInterval time.Duration // maximum time between the checks that the copy is current; default 1 s

	// Current, if not nil, is called after each reset and each check: Apply has
	// received all changes that were made before asOf. A value on Probe starts the next check early.
	Current func(asOf time.Time)
	Probe   <-chan struct{}

	// Apply receives the updates. An error ends Follow. While Apply runs, changes wait. Without Load, so do those of
	// the store's other views, so it must return soon.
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
func Prefix(prefix string) (key, end string) {
	return cmp.Or(prefix, "\x00"), clientv3.GetPrefixRangeEnd(prefix)
}

// stop wraps an error of Options.Apply or Options.Load.
type stop struct{ error }

// Follow calls the functions of o, one at a time, until ctx ends or one of them returns an error. None runs afterwards.
// The connection of the store should reconnect at least once a second.
func Follow(ctx context.Context, store kvstore.Store, o Options) error {
	o.Timeout = cmp.Or(o.Timeout, 3*time.Second)
	o.ProbeInterval = cmp.Or(o.ProbeInterval, time.Second)
	if o.Current == nil {
		o.Current = func(time.Time) {}
	}
	ctx = failover.Background(ctx)
	var afterFailure pause.Backoff
	atQuota := pause.Backoff{Min: time.Second, Max: QuotaDelayMax}
	for at := new(checkpoint); ; {
		err := session(ctx, store, o, at)
		if s, ok := errors.AsType[stop](err); ok {
			return s.error
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case kvstore.Is(err, rpctypes.ErrCompacted):
			at.lost = rpctypes.ErrCompacted
			continue
		case errors.Is(err, failover.ErrAbandoned): // another member works
		case err == errOldToken: // the next session logs in
		case o.Failed != nil:
			if err := o.Failed(err); err != nil {
				return err
			}
		case kvstore.Is(err, rpctypes.ErrPermissionDenied):
			return err
		}
		// At the quota, each session reads all keys before it fails, and that may go on for days. One key costs little, and
		// the holder of a lock must notice its deletion soon.
		retry := &afterFailure
		if o.End != "" && kvstore.Is(err, fault.WatcherQuota) {
			retry = &atQuota
		}
		if !retry.Wait(ctx) || !store.Budget.Wait(ctx, heartbeat.DelayMax) {
			return ctx.Err()
		}
	}
}

// Read returns all keys of a range at one revision, in pages, and the header of the first response. The timeout
// applies to each page.
func Read(
	ctx context.Context, store kvstore.Store, key, end string, timeout time.Duration,
) (kvs []*mvccpb.KeyValue, header *pb.ResponseHeader, err error) {
	err = Reread(func() (err error) {
		kvs, header, err = ReadAtMost(ctx, store, key, end, timeout, 0)
		return err
	})
	return kvs, header, err
}

// ErrTooLarge is returned for a range that exceeds the limit of ReadAtMost.
var ErrTooLarge = errors.New("the keys and values are too large")

// ReadAtMost is like Read, but returns ErrTooLarge once the keys and values exceed bytesMax, unless that is 0. It does not start
// again after a compaction.
func ReadAtMost(
	ctx context.Context, store kvstore.Store, key, end string, timeout time.Duration, bytesMax int64,
) (kvs []*mvccpb.KeyValue, header *pb.ResponseHeader, err error) {
	request := &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end), Limit: simhook.Apply(simhook.ViewPage, int64(100))}
	readPage := func(r *pb.RangeRequest) (*pb.RangeResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return store.KV.Range(ctx, r)
	}
	total := int64(0)
	for page, err := range kvstore.PinnedPages(request, readPage) {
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
		if page.More {
			simhook.ViewPage.Reach()
			request.Limit = min(max(int64(len(page.Kvs))*pageBytes/size, 1), simhook.Apply(simhook.ViewPage, int64(10_000)))
		}
	}
	return kvs, header, nil
}

// session makes the copy valid, and follows the changes until something fails. It advances at.
func session(ctx context.Context, store kvstore.Store, o Options, at *checkpoint) error {
	if err := load(ctx, store, o, at); err != nil {
		return err
	}
	w := newWatcher(store, o, *at)
	w.join(ctx)
	defer w.leave()
	err := w.run(ctx)
	at.Revision = w.revision.Load()
	if errors.Is(err, ErrReplaced) {
		at.lost = ErrReplaced
	}
	return err
}

// load makes the copy valid.
func load(ctx context.Context, store kvstore.Store, o Options, at *checkpoint) error {
	if o.End == "" || o.Load != nil { // one key costs no more than an admission slot, and Load serves a single command
		store = store.WithoutSlots()
	}
	slot, err := store.AcquireSlot(ctx, o.Timeout)
	defer slot.Release()
	if err == nil && slot.Lineage.IsZero() {
		// Read the history ID before the keys, so that a probe notices a restore between the two.
		slot.Lineage, err = lineageOf(ctx, store, store.BackgroundTimeout(o.Timeout))
	}
	if err != nil {
		return err
	}
	begin := at.restart
	if o.Load != nil {
		begin = at.resume
	}
	if err := begin(ctx, store, o, slot.Lineage); err != nil {
		return err
	}
	at.ID = cmp.Or(at.ID, slot.Lineage)
	return nil
}

func watch(ctx context.Context, store kvstore.Store, resumes func(error) bool) *resume.Stream {
	open := func(ctx context.Context) (pb.Watch_WatchClient, error) { return store.Watch.Watch(ctx) }
	return resume.Watch(resume.RequireLeader(ctx), resume.Options{Open: open, Resumes: resumes})
}

func createRequest(key, end string, from int64) *pb.WatchCreateRequest {
	return &pb.WatchCreateRequest{Key: []byte(key), RangeEnd: []byte(end), StartRevision: from}
}

// ErrReplaced means that the revisions of the copy have another meaning in the store.
var ErrReplaced = errors.New("the store was restored or replaced")

// lineageOf returns the history ID of the store, which is zero if the store has none or does not tell this user.
func lineageOf(ctx context.Context, store kvstore.Store, timeout time.Duration) (lineage.ID, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := pb.NewMaintenanceClient(store.Conn).Status(ctx, &pb.StatusRequest{})
	if kvstore.Is(err, rpctypes.ErrPermissionDenied) { // etcd may require root
		err = nil
	}
	return lineage.OfStatus(r).ID, err
}

// cancelError converts the reason for which the store has canceled a watcher, the text of a gRPC error.
func cancelError(reason string) error {
	reason = kvstore.ParseCancelReason(reason).Message()
	if reason == rpctypes.ErrPermissionDenied.Error() {
		return rpctypes.ErrGRPCPermissionDenied
	}
	return status.Error(codes.Unavailable, cmp.Or(reason, "the store has canceled the watch"))
}
