package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/simhook"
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

	// Only for the changes of a watch, which carry no TTLs.
	source    *source
	newLeases []state.LeaseID // of the changes in next, with repetitions
}

func (f *Follower) pieces(ctx context.Context, term state.Term) *pieces {
	last := f.member.View().Revision
	return &pieces{follower: f, ctx: ctx, term: term, last: last, next: &commandpb.FollowRequest{After: int64(last)}}
}

// add adds the next change, and retains its bytes.
func (p *pieces) add(c *commandpb.FollowedChange) error {
	if at := state.Revision(c.Revision); at != p.last {
		if p.bytes >= simhook.Apply(simhook.FollowPiece, pieceBytes) {
			simhook.FollowPiece.Reach()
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
	if err := p.addNewLeases(); err != nil {
		return err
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

// rewatchInterval is the pause before a watch that a member without a leader has ended is repeated.
const rewatchInterval = 100 * time.Millisecond

// watch receives the changes of keys after a revision.
//
// If a member of the source has no leader, the watch is repeated with the same client, which takes its endpoints in turn. A new
// session would repeat its first calls, and could therefore reach the same member each time. If no member has a leader, poll fails.
func (f *Follower) watch(ctx context.Context, src *source, after state.Revision, to chan<- clientv3.WatchResponse) (err error) {
	for {
		after, err = f.watchOnce(ctx, src, after, to)
		if !errors.Is(err, rpctypes.ErrNoLeader) || !pause.For(ctx, rewatchInterval) {
			return err
		}
	}
}

// watchOnce is one attempt of watch. It returns the last revision that it has passed on, or after.
func (f *Follower) watchOnce(ctx context.Context, src *source, after state.Revision, to chan<- clientv3.WatchResponse) (state.Revision, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// A member of the source without a leader would send nothing, and no error either.
	for r := range src.client.Watch(clientv3.WithRequireLeader(ctx), anyKey, clientv3.WithFromKey(), clientv3.WithRev(int64(after+1))) {
		if r.CompactRevision != 0 {
			return after, errCompacted
		}
		if err := r.Err(); err != nil {
			return after, fmt.Errorf("watch: %w", err)
		}
		if id := r.Header.ClusterId; id != f.member.View().Follow().Cluster {
			return after, otherCluster(id)
		}
		select {
		case to <- r:
		case <-ctx.Done():
			return after, ctx.Err()
		}
		if n := len(r.Events); n > 0 {
			after = state.Revision(r.Events[n-1].Kv.ModRevision)
		}
	}
	return after, errWatchEnded
}

// applyChanges proposes the changes of keys. All that arrive during a proposal are in the next one.
func (f *Follower) applyChanges(p *pieces, from <-chan clientv3.WatchResponse) error {
	for {
		select {
		case r := <-from:
			err := p.addEvents(r.Events)
			for waiting := len(from); waiting > 0 && err == nil; waiting-- {
				err = p.addEvents((<-from).Events)
			}
			if err != nil {
				return err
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
func (p *pieces) addEvents(events []*clientv3.Event) error {
	sub, last, received := int32(0), int64(0), int64(p.last)
	for _, e := range events {
		kv := e.Kv
		if kv.ModRevision <= received { // see overlapWatches
			continue
		}
		if kv.ModRevision != last {
			if err := p.checkGap(state.Revision(kv.ModRevision)); err != nil {
				return err
			}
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
		if id := state.LeaseID(c.Lease); id != 0 {
			if _, known := p.follower.member.View().Lease(id); !known {
				p.newLeases = append(p.newLeases, id)
			}
		}
	}
	return nil
}

// checkGap returns errCompacted if revisions are missing before next, and a compaction may have removed them. Older
// releases of etcd do that to the deletions that a slow watcher has not read yet.
func (p *pieces) checkGap(next state.Revision) error {
	if next == p.last+1 {
		return nil
	}
	readable, err := p.source.readable(p.ctx, p.last)
	if err == nil && !readable {
		return errCompacted
	}
	return err
}

// addNewLeases requests the TTLs of all new leases at once, which delays a command by one round trip. Provisional TTLs
// would avoid that, but a forced promotion would make them final.
func (p *pieces) addNewLeases() error {
	if len(p.newLeases) == 0 {
		return nil
	}
	slices.Sort(p.newLeases)
	ids := slices.Compact(p.newLeases)
	p.newLeases = nil
	ttls, err := p.source.ttls(p.ctx, ids)
	if err != nil {
		return err
	}
	for i, id := range ids {
		// A lease that has ended since is about to delete its keys.
		p.next.Leases = append(p.next.Leases, &commandpb.FollowedLease{ID: int64(id), TTL: max(1, ttls[i])})
	}
	return nil
}

const (
	pollInterval = time.Second
	stalledPolls = 10 // polls without progress, while behind the source, until errStalled
	syncShare    = 10 // sync takes at most a tenth of the time, within syncPauseMax

	// The work of a sync grows with the leases that have ended since the last one, so its pause must not grow without limit.
	syncPauseMax = 10 * time.Second
)

// poll measures how far this cluster is behind.
func (f *Follower) poll(ctx context.Context, src *source) error {
	stalled := 0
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
	}
	return ctx.Err()
}

// syncLoop replicates the changes that cause no watch events.
func (f *Follower) syncLoop(ctx context.Context, term state.Term, src *source) error {
	for wait := pollInterval; pause.For(ctx, wait); {
		if _, err := f.check(ctx, src); err != nil { // the address may lead to another cluster by now
			return err
		}
		began := time.Now()
		if err := f.sync(ctx, term, src); err != nil {
			return err
		}
		wait = min(max(pollInterval, syncShare*time.Since(began)), syncPauseMax)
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
	ttls, err := src.ttls(ctx, differ)
	if err != nil {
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
	now := f.member.View().Users()
	same := enabled == now.Enabled() && max(1, revision) == uint64(now.Revision())
	if err != nil || (!ok && !unknown) || (ok && same) {
		return err
	}
	file, content, err := src.snapshot(ctx, f.o.Dir)
	if err != nil {
		return err
	}
	defer file.Close()
	p := f.pieces(ctx, term)
	if err := etcdsnapshot.LoadUsers(content, p); err != nil {
		return err
	}
	p.next.After = 0 // keys may change meanwhile
	return p.propose()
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
