package publisher

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/tenure"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/shell"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// LockTTL is how long the lock and the candidate of a publisher outlive it. Package tenure gives a lease up after three
// quarters of its TTL, so this is the TTL with which a publisher outlasts the same outage as a machine's report.
const LockTTL = services.DefaultTTL * 3 / 2

var (
	errLockLost = conflictf("the release has lost its lock on the folder")
	errChanged  = conflictf("the folder was changed concurrently")
)

// A writer holds the lock of a folder's releases, and writes under it (RO3).
//
// Each transaction compares the lock's value with the previous step, and replaces it with its own. So a transaction
// whose response was lost can be repeated: if the repetition finds its own step, the first attempt has succeeded.
type writer struct {
	folder Folder
	lease  int64
	tenure *tenure.Tenure
	step   int
	limits plan.Limits // lowered when the cluster rejects a size

	// Updated by listData.
	data       map[string]int64 // the modification revisions of the stored blobs, by hash
	newestData int64            // the highest of them
}

// lock returns a writer, which the caller must close. It does not wait for another one. The writer loses the lock once
// authorize returns an error.
func (f Folder) lock(ctx context.Context, authorize func() error) (*writer, error) {
	w := &writer{folder: f, limits: plan.Limits{Changes: simhook.Apply(simhook.ReleaseStep, 1<<16), Bytes: 3 << 19}}
	w.data = map[string]int64{}
	ctx, cancel := context.WithTimeout(ctx, max(LockTTL, f.Timeout))
	defer cancel()
	var granted time.Time
	err := w.retry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, f.Timeout)
		defer cancel()
		granted = time.Now()
		r, err := f.Store.Lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: txn.Seconds(LockTTL)})
		w.lease = r.GetID()
		return err
	})
	if err != nil {
		return nil, err
	}
	_, err = w.commit(ctx, &pb.TxnRequest{})
	if errors.Is(err, errLockLost) {
		s, _ := f.ReadState(ctx) // it only improves the message
		err = f.errBusy(s)
	}
	if err != nil {
		w.close(ctx)
		return nil, err
	}
	w.tenure = tenure.Keep(LockTTL, granted, func(ctx context.Context) error { return w.renew(ctx, authorize) }, nil)
	return w, nil
}

func (f Folder) errBusy(s release.State) error {
	if s.Rollout != nil {
		return conflictf("release %d of %q is being rolled out: wait for it, or run: kvorum release abort %s",
			s.Rollout.Release, f.Prefix, shell.Quote(f.Prefix))
	}
	return conflictf("another release of %q is being written; if its command was killed, retry in %v", f.Prefix, LockTTL)
}

// renew also notices an abort, which deletes the lock.
func (w *writer) renew(ctx context.Context, authorize func() error) error {
	if authorize() != nil {
		return tenure.ErrGone
	}
	if _, err := txn.KeepAlive(ctx, w.folder.Store, w.lease); err != nil {
		return err
	}
	r, err := w.folder.Store.KV.Range(ctx, &pb.RangeRequest{Key: []byte(w.folder.Key(release.LockKey))})
	if err == nil && txn.First(r).GetLease() != w.lease {
		return tenure.ErrGone
	}
	return err
}

// close releases the lock, and withdraws any candidate, even if ctx has ended. If that fails, the lease expires.
func (w *writer) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.folder.Timeout)
	defer cancel()
	_ = w.retry(ctx, func() error {
		_, err := w.folder.Store.Lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: w.lease})
		return err
	})
	if w.tenure != nil {
		w.tenure.Close()
	}
}

// retryMax limits the repetitions of one step. The lease alone does not: it can be renewed while writes fail.
const retryMax = time.Minute

// retry repeats an attempt after transient errors, for as long as the lock lasts.
func (w *writer) retry(ctx context.Context, attempt func() error) error {
	var backoff pause.Backoff
	for began := time.Now(); ; {
		err := attempt()
		if w.tenure == nil && failover.Misdirected(err) {
			return err // nothing has begun, so the caller can choose another endpoint
		}
		mayPass := failover.Transient(err) || kvstore.Is(err, rpctypes.ErrCompacted)
		isLost := w.tenure != nil && w.tenure.Err() != nil
		if !mayPass || isLost || time.Since(began) > retryMax || !backoff.Wait(ctx) {
			return err
		}
	}
}

func (w *writer) stepValue(step int) string { return fmt.Sprintf("%x/%d", w.lease, step) }

// commit executes a transaction and further operations once, and returns the revision. It returns errChanged if a
// comparison of the transaction fails.
func (w *writer) commit(ctx context.Context, t *pb.TxnRequest, also ...txn.Op) (revision int64, err error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	// An interrupt must not leave the outcome unknown, because the next step would mistake this one for itself.
	ctx = context.WithoutCancel(ctx)
	key, last, next := w.folder.Key(release.LockKey), w.stepValue(w.step), w.stepValue(w.step+1)
	held := txn.Equals(key, last)
	if w.step == 0 {
		held = txn.Created(key, 0)
	}
	fenced := &pb.TxnRequest{
		Compare: append([]*pb.Compare{held}, t.Compare...),
		Success: slices.Concat(t.Success, also, []txn.Op{txn.Put(key, []byte(next), w.lease)}),
		Failure: []txn.Op{txn.Get(key)},
	}
	var r *pb.TxnResponse
	err = w.retry(ctx, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, w.folder.Timeout)
		defer cancel()
		r, err = w.folder.Store.KV.Txn(ctx, fenced)
		return err
	})
	if err != nil {
		return 0, err
	}
	revision = r.Header.Revision
	if !r.Succeeded {
		switch found := txn.First(r.Responses[0].GetResponseRange()); string(found.GetValue()) {
		case next:
			revision = found.ModRevision
		case last:
			return 0, errChanged
		default:
			return 0, errLockLost
		}
	}
	w.step++
	return revision, nil
}

// write makes changes in as few transactions as the cluster accepts, and returns the last revision. also, if not nil,
// returns further operations for each transaction.
func (w *writer) write(
	ctx context.Context, changes []plan.Change, also func(first, last bool) []txn.Op,
) (revision int64, err error) {
	if len(changes) == 0 && also == nil {
		return 0, nil
	}
	for done := 0; ; {
		n := w.limits.Fit(changes[done:])
		last := done+n == len(changes)
		var ops []txn.Op
		if also != nil {
			ops = also(done == 0, last)
		}
		switch revision, err = w.commit(ctx, plan.Txn(changes[done:done+n]), ops...); {
		case n > 1 && plan.ExceedsLimits(err):
			w.limits.Changes = (n + 1) / 2
		case err != nil || last:
			return revision, err
		default:
			simhook.ReleaseStep.Reach()
			done += n
		}
	}
}

// pageKeys is the number of keys in one read without values.
const pageKeys = 10_000

// revisions returns the modification revisions of the keys with a prefix. It does not read them all at one revision of the store.
func (w *writer) revisions(ctx context.Context, prefix string) (map[string]int64, error) {
	all := map[string]int64{}
	err := w.scan(ctx, txn.Prefix(prefix), func(pair *mvccpb.KeyValue) { all[string(pair.Key)] = pair.ModRevision })
	return all, err
}

// scan visits the keys that a request selects, without their values.
func (w *writer) scan(ctx context.Context, request *pb.RangeRequest, visit func(*mvccpb.KeyValue)) error {
	request.KeysOnly, request.Limit = true, pageKeys
	read := func(r *pb.RangeRequest) (*pb.RangeResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, w.folder.Timeout)
		defer cancel()
		return w.folder.Store.KV.Range(ctx, r)
	}
	return w.retry(ctx, func() error { // a retry continues with the page that has failed
		for page, err := range kvstore.UnpinnedPages(request, read) {
			if err != nil {
				return err
			}
			for _, pair := range page.Kvs {
				visit(pair)
			}
		}
		return nil
	})
}
