package follow

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/backup"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/format/commandpb"
	"github.com/kvorum/kvorum/state"
)

const (
	pieceBytes    = 1 << 20  // size at which changes are proposed
	pieceBytesMax = 48 << 20 // maximum size of one command; a message between members holds 64 MiB
	changeBytes   = 64       // upper bound on the size of a change, excluding its key and value
)

// pieces collects changes and proposes them, in commands of whole revisions (FO1).
type pieces struct {
	follower *Follower
	ctx      context.Context
	term     state.Term

	next  *commandpb.FollowRequest // After is the revision of the state
	bytes int
	last  state.Revision // revision of the last change added
}

func (f *Follower) pieces(ctx context.Context, term state.Term) *pieces {
	last := f.member.View().Revision
	return &pieces{follower: f, ctx: ctx, term: term, last: last, next: &commandpb.FollowRequest{After: int64(last)}}
}

// add adds the next change, and retains its bytes.
func (p *pieces) add(c *commandpb.FollowedChange) error {
	if at := state.Revision(c.Revision); at != p.last {
		if p.bytes >= pieceBytes {
			if err := p.propose(); err != nil {
				return err
			}
		}
		p.last = at
	}
	p.next.Changes = append(p.next.Changes, c)
	p.bytes += len(c.Key) + len(c.Value) + changeBytes
	return nil
}

// propose proposes what was collected. The last revision must be complete.
func (p *pieces) propose() error {
	if p.bytes > pieceBytesMax {
		return fmt.Errorf("the changes of revision %d take %d MiB; at most %d MiB can be replicated", p.last, p.bytes>>20, pieceBytesMax>>20)
	}
	if err := p.follower.propose(p.ctx, p.term, p.next); err != nil {
		return err
	}
	p.next, p.bytes = &commandpb.FollowRequest{After: int64(p.last)}, 0
	return nil
}

var errWatchEnded = errors.New("the watch has ended")

// responsesMax is how many responses wait while a command is committed. The client library
// passes them on one by one, and a command for each would be slow.
const responsesMax = 1000

// watch receives the changes of keys after a revision.
func (f *Follower) watch(ctx context.Context, src *source, after state.Revision, to chan<- clientv3.WatchResponse) error {
	// A member of the source without a leader would send nothing, and no error either.
	for r := range src.client.Watch(clientv3.WithRequireLeader(ctx), anyKey, clientv3.WithFromKey(), clientv3.WithRev(int64(after+1))) {
		if r.CompactRevision != 0 {
			return errCompacted
		}
		if err := r.Err(); err != nil {
			return fmt.Errorf("watch: %w", err)
		}
		if id := r.Header.ClusterId; id != f.member.View().Follow().Cluster {
			return otherCluster(id)
		}
		select {
		case to <- r:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return errWatchEnded
}

// applyChanges proposes the changes of keys. All that arrive during a proposal are in the next one.
func (f *Follower) applyChanges(p *pieces, src *source, from <-chan clientv3.WatchResponse) error {
	for {
		select {
		case r := <-from:
			if err := p.addEvents(src, r.Events); err != nil {
				return err
			}
			if len(from) > 0 {
				continue
			}
		case <-p.ctx.Done():
			return p.ctx.Err()
		}
		if len(p.next.Changes) > 0 {
			if err := p.propose(); err != nil {
				return err
			}
		}
	}
}

// addEvents adds the events of a response. It contains whole revisions, with their changes in
// the order in which they were made.
func (p *pieces) addEvents(src *source, events []*clientv3.Event) error {
	sub, last := int32(0), int64(0)
	for _, e := range events {
		kv := e.Kv
		if kv.ModRevision != last {
			sub, last = 0, kv.ModRevision
		}
		c := &commandpb.FollowedChange{Revision: kv.ModRevision, Sub: sub, Key: kv.Key}
		if e.Type == mvccpb.Event_PUT {
			c.Value, c.Create, c.Version, c.Lease = kv.Value, kv.CreateRevision, kv.Version, kv.Lease
		}
		sub++
		if err := p.add(c); err != nil {
			return err
		}
		if err := p.addLease(src, state.LeaseID(c.Lease)); err != nil {
			return err
		}
	}
	return nil
}

// addLease adds the lease of a change if it is not known yet.
func (p *pieces) addLease(src *source, id state.LeaseID) error {
	if id == 0 {
		return nil
	}
	if _, known := p.follower.member.View().Lease(id); known {
		return nil
	}
	for _, l := range p.next.Leases {
		if l.ID == int64(id) {
			return nil
		}
	}
	ttl, err := src.ttl(p.ctx, id)
	if err != nil {
		return err
	}
	// A lease that has ended since is about to delete its keys.
	p.next.Leases = append(p.next.Leases, &commandpb.FollowedLease{ID: int64(id), TTL: max(1, ttl)})
	return nil
}

const (
	pollInterval = time.Second
	stalledPolls = 10 // polls without progress, while behind the source, until errStalled
	syncShare    = 10 // sync takes at most a tenth of the time
)

// poll replicates the changes that cause no watch events, and measures how far this cluster is behind.
func (f *Follower) poll(ctx context.Context, term state.Term, src *source) error {
	stalled := 0
	var syncAt time.Time
	for ctx.Err() == nil {
		before := f.member.View().Revision
		asked := time.Now()
		last, err := f.check(ctx, src)
		if err != nil {
			return err
		}
		f.mu.Lock()
		f.mu.sourceRevision = last
		f.mu.Unlock()
		pause.For(ctx, pollInterval)
		view := f.member.View()
		switch {
		case view.Follow().Promoted:
			return errPromoted
		case view.Revision >= last:
			f.mu.Lock()
			f.mu.synced = asked
			f.mu.Unlock()
			stalled = 0
		case view.Revision > before:
			stalled = 0
		default:
			if stalled++; stalled == stalledPolls {
				return fmt.Errorf("%w: %d", errStalled, last)
			}
		}
		if began := time.Now(); began.After(syncAt) {
			if err := f.sync(ctx, term, src); err != nil {
				return err
			}
			syncAt = time.Now().Add(syncShare * time.Since(began))
		}
	}
	return ctx.Err()
}

// sync reads leases, users and the compacted revision.
func (f *Follower) sync(ctx context.Context, term state.Term, src *source) error {
	if err := f.syncLeases(ctx, term, src); err != nil {
		return err
	}
	if err := f.syncUsers(ctx, term, src, false); err != nil {
		return err
	}
	return f.syncCompaction(ctx, term, src)
}

// leaseQueries is how many leases are requested at the same time.
const leaseQueries = 32

func (f *Follower) syncLeases(ctx context.Context, term state.Term, src *source) error {
	view := f.member.View()
	ids, err := src.leases(ctx)
	if err != nil {
		return err
	}
	// The list comes from a member that may be behind. The TTL comes from the leader.
	var differ []state.LeaseID
	for l := range view.Leases() {
		if !ids[l.ID] {
			differ = append(differ, l.ID)
		}
		delete(ids, l.ID)
	}
	differ = append(differ, slices.Sorted(maps.Keys(ids))...)
	ttls := make([]int64, len(differ))
	g, queries := errgroup.WithContext(ctx)
	g.SetLimit(leaseQueries)
	for i, id := range differ {
		g.Go(func() (err error) {
			ttls[i], err = src.ttl(queries, id)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	q := new(commandpb.FollowRequest)
	for i, id := range differ {
		_, known := view.Lease(id)
		switch {
		case !known && ttls[i] > 0:
			q.Leases = append(q.Leases, &commandpb.FollowedLease{ID: int64(id), TTL: ttls[i]})
		case known && ttls[i] == 0 && !hasKeys(view, id): // the deletions of its keys come first
			q.EndedLeases = append(q.EndedLeases, int64(id))
		}
	}
	if len(q.Leases)+len(q.EndedLeases) == 0 {
		return nil
	}
	return f.propose(ctx, term, q)
}

func hasKeys(view *state.View, id state.LeaseID) bool {
	for range view.LeaseKeys(id) {
		return true
	}
	return false
}

// syncUsers reads users and roles from a snapshot if they have changed: no call returns the
// hashes of passwords.
//
// etcd 3.4 does not say whether they have changed, so they are read only if unknown is set.
func (f *Follower) syncUsers(ctx context.Context, term state.Term, src *source, unknown bool) error {
	enabled, revision, ok, err := src.users(ctx)
	view := f.member.View()
	now, withRecords := view.Users(), view.SupportsAdminRecords()
	same := enabled == now.Enabled() && max(1, revision) == uint64(now.Revision())
	if withRecords && revision > 1 && f.lacksRecords.Load() {
		same = false
	}
	if err != nil || (!ok && !unknown) || (ok && same) {
		return err
	}
	file, content, err := src.snapshot(ctx, f.o.Dir)
	if err != nil {
		return err
	}
	defer file.Close()
	p := f.pieces(ctx, term)
	if err := backup.LoadUsers(content, p); err != nil {
		return err
	}
	p.next.After = 0 // keys may change meanwhile
	if err = p.propose(); err == nil && withRecords {
		f.lacksRecords.Store(false)
	}
	return err
}

// syncCompaction compacts the history as far as the source has. No call returns the source's compacted revision, so it
// searches for the oldest revision that can be read.
func (f *Follower) syncCompaction(ctx context.Context, term state.Term, src *source) error {
	view := f.member.View()
	oldest := max(1, view.Compacted)
	readable, err := src.readable(ctx, oldest)
	if err != nil || readable {
		return err
	}
	low, high := oldest, view.Revision // low is compacted, high may be the oldest
	for high-low > 1 {
		middle := low + (high-low)/2
		if readable, err = src.readable(ctx, middle); err != nil {
			return err
		}
		if readable {
			high = middle
		} else {
			low = middle
		}
	}
	return f.propose(ctx, term, &commandpb.FollowRequest{Compacted: int64(high)})
}
