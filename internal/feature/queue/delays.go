package queue

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A delay ends when its lease expires, which needs no wall clock. But a lease may start again after an election, an outage, a restore or
// a cutover. So the key of a delay also holds the time at which its job is due. After each such event, the leader deletes the delays
// that it finds once they are overdue. It cannot revoke their leases instead, which claims and idempotency keys share.

const (
	// clockMargin allows for the difference between the clocks of members. It also lets an undisturbed lease expire first.
	clockMargin = 2 * time.Second

	// delayInterval is the least wait for the next overdue delay, which gathers a batch.
	delayInterval = 100 * time.Millisecond

	// epochInterval is how soon a member notices that it leads. A delay may already be overdue by then.
	epochInterval = 250 * time.Millisecond

	delayHorizon = time.Hour // later delays are read again instead of being kept in memory
	delayPage    = 1000
)

// dueTime returns the end of a delay in milliseconds since 1970. It is 0 at a proxy, whose clock is not monitored.
func (m *Module) dueTime(began time.Time, delay time.Duration) int64 {
	if m.member == nil {
		return 0
	}
	return began.Add(delay).UnixMilli()
}

// storedDelay is a key below delays/.
type storedDelay struct {
	key      string
	modified int64
	overdue  time.Time
}

// superviseDelays ends the interrupted delays, and the leases of deleted ones, in each epoch of leases in which this member leads, until
// ctx ends.
func (m *Module) superviseDelays(ctx context.Context) {
	for m.member != nil && ctx.Err() == nil {
		epoch := m.member.LeaseEpoch()
		during, end := context.WithCancel(ctx)
		var ending sync.WaitGroup
		if epoch != (LeaseEpoch{}) {
			ending.Go(func() { m.endOwnDelays(during) })
			ending.Go(func() { m.endNamespacedDelays(during) })
			ending.Go(func() { m.revokeEmptyLeases(during) })
		}
		for pause.For(ctx, epochInterval) && m.member.LeaseEpoch() == epoch {
		}
		end()
		ending.Wait()
	}
}

// endOwnDelays ends the delays of the queues below Prefix.
func (m *Module) endOwnDelays(ctx context.Context) {
	for !m.host.HasKeys(Prefix) { // the member may still be replaying its log
		if !pause.For(ctx, time.Second) {
			return
		}
	}
	m.endInterruptedDelays(ctx, nil)
}

// endNamespacedDelays ends the delays of the queues of proxies with a namespace. Those may be anywhere among the keys, so they are
// found by their leases.
func (m *Module) endNamespacedDelays(ctx context.Context) {
	keys, err := m.member.LeasedKeys(ctx)
	for ; err != nil; keys, err = m.member.LeasedKeys(ctx) {
		if !pause.For(ctx, time.Second) {
			return
		}
	}
	folders := map[string]bool{}
	for key := range keys {
		if folder, ok := namespacedDelays(key); ok {
			folders[folder] = true
		}
	}
	if len(folders) > 0 {
		m.endInterruptedDelays(ctx, slices.Sorted(maps.Keys(folders)))
	}
}

// namespacedDelays returns the folder of a key, if that is a delay of a queue in a namespace.
func namespacedDelays(key string) (folder string, ok bool) {
	folder = key[:strings.LastIndexByte(key, '/')+1]
	start := strings.LastIndex(folder, Prefix)
	if start <= 0 {
		return "", false
	}
	name, _, _ := strings.Cut(folder[start+len(Prefix):], "/")
	return folder, folder[start:] == keysOf(name).Folder(queueplan.Delays)
}

// endInterruptedDelays returns when all delays that exist now have ended. folders is as in delayScan.
func (m *Module) endInterruptedDelays(ctx context.Context, folders []string) {
	scan := delayScan{store: m.host.Store.WithCallTimeout(callTimeout), folders: folders}
	for retry := (pause.Backoff{Min: time.Second, Max: time.Minute}); ctx.Err() == nil; {
		horizon := time.Now().Add(delayHorizon)
		soon, hasLater, err := scan.read(ctx, horizon)
		if err == nil {
			err = endDelays(ctx, scan.store, soon)
		}
		switch {
		case err != nil:
			retry.Wait(ctx)
		case hasLater:
			pause.For(ctx, time.Until(horizon))
		default:
			return
		}
	}
}

// A delayScan reads the delays of all queues that existed at its first read. Only that read is linearizable, since the others would each
// wait for a quorum, and the member's own state is at least as new.
type delayScan struct {
	store    kvstore.Store
	folders  []string // of the delays; nil: those of all queues below Prefix
	revision int64    // of that read
}

// allFolders yields the folders to read, and ends with the first error.
func (s *delayScan) allFolders(ctx context.Context) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for _, folder := range s.folders {
			if !yield(folder, nil) {
				return
			}
		}
		if s.folders != nil {
			return
		}
		all := txn.Prefix(Prefix)
		all.Serializable = true
		for name, err := range names(ctx, s.store, all) {
			if !yield(keysOf(name).Folder(queueplan.Delays), err) {
				return
			}
		}
	}
}

// read returns the delays that are overdue before a time, in that order, and whether there are others.
func (s *delayScan) read(ctx context.Context, before time.Time) (soon []storedDelay, hasLater bool, _ error) {
	if s.revision == 0 {
		r, err := s.store.KV.Range(ctx, &pb.RangeRequest{Key: []byte(Prefix)})
		if err != nil {
			return nil, false, err
		}
		s.revision = r.Header.Revision
	}
	readPage := func(r *pb.RangeRequest) (*pb.RangeResponse, error) { return s.store.KV.Range(ctx, r) }
	for folder, err := range s.allFolders(ctx) {
		if err != nil {
			return nil, false, err
		}
		request := txn.Prefix(folder)
		request.Limit, request.Serializable = delayPage, true
		// The pages need no common revision: each delay is compared with s.revision, and endDelays checks that it is unchanged.
		for r, err := range kvstore.UnpinnedPages(request, readPage) {
			if err != nil {
				return nil, false, err
			}
			for _, pair := range r.Kvs {
				switch due, err := time.Parse(time.RFC3339Nano, string(pair.Value)); {
				case err != nil, pair.ModRevision > s.revision:
					// Only its lease ends it.
				case due.Before(before):
					soon = append(soon, storedDelay{string(pair.Key), pair.ModRevision, due.Add(clockMargin)})
				default:
					hasLater = true
				}
			}
		}
	}
	slices.SortFunc(soon, func(a, b storedDelay) int { return a.overdue.Compare(b.overdue) })
	return soon, hasLater, nil
}

// endDelays deletes each of some sorted delays once it is overdue, unless its job has got another delay by then.
func endDelays(ctx context.Context, s kvstore.Store, pending []storedDelay) error {
	for len(pending) > 0 && ctx.Err() == nil {
		request := &pb.TxnRequest{}
		for _, d := range pending[:min(len(pending), batchOpsMax)] {
			if time.Now().Before(d.overdue) {
				break
			}
			request.Success = append(request.Success, txn.Nested(txn.If(txn.Modified(d.key, d.modified), txn.Delete(d.key))))
		}
		if len(request.Success) == 0 {
			pause.For(ctx, min(max(time.Until(pending[0].overdue), delayInterval), time.Second)) // the clock may be corrected meanwhile
			continue
		}
		if _, err := s.KV.Txn(ctx, request); err != nil {
			return err
		}
		pending = pending[len(request.Success):]
	}
	return ctx.Err()
}
