package lock

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// Forever is the Wait of a request without a time limit.
const Forever time.Duration = math.MaxInt64

// Request asks for a lock. Name and TTL are required.
type Request struct {
	Name    string
	Value   string        // the proposal in an election; requires a Limit of 1
	Limit   int           // maximum number of holders; default 1
	TTL     time.Duration // rounded up to seconds
	Wait    time.Duration // default: try once
	Timeout time.Duration // limits each call to the store; default 5 s
	Client  Client

	// Ticket makes the request repeatable: requests with the same ticket share one entry. If they do not get
	// the lock, the entry keeps its place until its TTL ends.
	Ticket string

	// Spares, if not nil, lets Hold use the lease of an earlier lock. It excludes Ticket.
	Spares *Spares

	// Waiting, if not nil, is called when the request begins to wait, and when it is next behind a foreign key.
	Waiting func(*BusyError)

	// Retrying, if not nil, is called with each transient error that a waiting request outlasts.
	Retrying func(error)
}

// BusyError reports that others hold the lock.
type BusyError struct{ Lock Lock }

func (e *BusyError) Error() string {
	if foreign, ok := e.Foreign(); ok {
		return fmt.Sprintf("the lock %q is blocked by %v: delete the key, or choose another name", e.Lock.Name, foreign)
	}
	switch holders := e.Lock.Holders; len(holders) {
	case 0:
		return fmt.Sprintf("the lock %q was held until a moment ago", e.Lock.Name)
	case 1:
		return fmt.Sprintf("the lock %q is held by %v", e.Lock.Name, holders[0])
	default:
		return fmt.Sprintf("the lock %q is held by %v and %d more", e.Lock.Name, holders[0], len(holders)-1)
	}
}

// Foreign returns a foreign key that blocks the lock, if there is one.
func (e *BusyError) Foreign() (Entry, bool) {
	if i := slices.IndexFunc(e.Lock.Holders, func(h Entry) bool { return h.Foreign }); i >= 0 {
		return e.Lock.Holders[i], true
	}
	return Entry{}, false
}

// ErrLost reports that an entry does not exist any more.
var ErrLost = kvstore.Errorf(http.StatusGone, "the lock was lost: its session is expired, or its key was deleted")

// ErrDropped is ErrLost for a client that was still waiting.
var ErrDropped = kvstore.Errorf(http.StatusGone,
	"the lock was not acquired: the client's lease expired, or its key was deleted, while it was waiting")

// ErrForgotten is ErrDropped if the store's history does not show that the entry was deleted. The usual cause is a restore or a
// forced promotion.
var ErrForgotten = fmt.Errorf("%w", ErrDropped)

// Grant is an entry, which holds the lock once Acquire has returned it.
type Grant struct {
	Name  string
	Key   string
	Lease int64
	Token int64

	TTL      time.Duration // as granted, which may be more than requested
	Renewed  time.Time     // when the last confirmed renewal was sent
	Revision int64         // the revision at which the entry was seen to hold the lock
}

// Fence returns a comparison that is true as long as the lock is held.
func (g Grant) Fence() *pb.Compare { return txn.Created(g.Key, g.Token) }

// contender is a request in progress.
type contender struct {
	Request
	store kvstore.Store
	grant Grant

	patient      kvstore.Store // like store, but a call may take the whole TTL
	failingSince time.Time     // of the calls of look; zero after a success
	timedOut     bool          // the last renewal has timed out
	blocking     bool          // the entry was seen to hold the lock since the last confirmed renewal; see abandonIfBlocking

	spare     *spare // the lease of an earlier lock, or nil
	described bool   // the entry has a key below ClientPrefix
	uncertain bool   // an attempt to enter may still be in flight

	// older has up to olderMax keys that preceded the entry at grant.Revision, newest first. informed means that a response or an
	// event has just provided them, so that ahead need not read.
	older    []*mvccpb.KeyValue
	informed bool
}

// Acquire waits for a lock, and renews its lease meanwhile. Afterwards that is up to the caller; see Hold.
// If the time to wait ends first, the error is a *BusyError.
func Acquire(ctx context.Context, s kvstore.Store, r Request) (Grant, error) {
	return newContender(s, r).acquire(ctx)
}

func newContender(s kvstore.Store, r Request) *contender {
	r.Limit, r.Timeout = cmp.Or(r.Limit, 1), cmp.Or(r.Timeout, 5*time.Second)
	if r.Limit > 1 {
		value, _ := json.Marshal(semaphore{r.Limit})
		r.Value = string(value)
	}
	r.Client.Since = time.Now().UTC().Truncate(time.Millisecond)
	return &contender{Request: r, store: s, grant: Grant{Name: r.Name}}
}

func (c *contender) acquire(ctx context.Context) (Grant, error) {
	s := c.store
	if err := c.begin(ctx); errors.Is(err, ErrLost) {
		return Grant{}, ErrDropped
	} else if err != nil {
		return Grant{}, err
	}
	c.store, c.patient = s.WithCallTimeout(c.callTimeout()), s.WithCallTimeout(min(c.Timeout, c.grant.TTL))
	err := c.wait(ctx)
	rejected, _ := errors.AsType[*kvstore.Error](err)
	conflict := rejected != nil && rejected.Status == http.StatusConflict
	if err != nil && (c.Ticket == "" || conflict) {
		timeout := c.Timeout
		if c.spare != nil && c.grant.Token == 0 { // no call has succeeded, as when begin fails
			timeout = settleTime
		}
		_ = revoke(ctx, s, c.grant.Lease, timeout) // otherwise the lease expires
	}
	if errors.Is(err, ErrLost) {
		err = c.explainLoss(ctx)
	}
	return c.grant, err
}

// explainLoss returns the error for a waiter whose entry is gone. A deleted entry still exists at the revision at which the waiter
// last saw it. That revision is recent, so an ordinary compaction has rarely removed it.
func (c *contender) explainLoss(ctx context.Context) error {
	g := c.grant
	if g.Token == 0 {
		return ErrDropped
	}
	r, err := c.store.KV.Range(ctx, &pb.RangeRequest{Key: []byte(g.Key), Revision: max(g.Revision, g.Token), CountOnly: true})
	if err != nil || r.Count == 0 {
		return ErrForgotten
	}
	return ErrDropped
}

func revoke(ctx context.Context, s kvstore.Store, lease int64, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	_, err := s.Lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease})
	if kvstore.Is(err, rpctypes.ErrLeaseNotFound) {
		return nil
	}
	return err
}

// headStart is the number of waiters behind the next holder that know all older keys; see awaitDeletion.
const headStart = 1

// olderMax is the number of older keys that a contender reads. A shorter result shows that it knows all of them.
func (c *contender) olderMax() int { return c.Limit + headStart + 1 }

// readOlder confirms that the entry exists, and reads the keys before it.
func (c *contender) readOlder(ctx context.Context) error {
	older := byAge(c.Name, pb.RangeRequest_DESCEND, c.olderMax())
	older.MaxCreateRevision = c.grant.Token - 1
	store := c.store
	if !c.failingSince.IsZero() { // the store may be slow rather than hung
		store = c.patient
	}
	r, revision, err := txn.Read(ctx, store, txn.Get(c.grant.Key), txn.Range(older))
	if err != nil {
		return err
	}
	if txn.First(r[0]).GetCreateRevision() != c.grant.Token {
		return ErrLost
	}
	c.older, c.grant.Revision = r[1].Kvs, revision
	return nil
}

// ahead returns older keys of which at least one must be deleted before the entry can hold, or nil if it holds.
func (c *contender) ahead(ctx context.Context) ([]*mvccpb.KeyValue, error) {
	if !c.informed {
		if err := c.readOlder(ctx); err != nil {
			return nil, err
		}
	}
	c.informed = false
	nearest := c.older[:min(len(c.older), c.Limit)]
	for _, pair := range nearest {
		if limitOf(pair) != c.Limit && !isForeign(c.Name, pair) {
			return []*mvccpb.KeyValue{pair}, c.checkLimit(ctx) // LK2
		}
	}
	if len(nearest) < c.Limit {
		return nil, nil // LK1
	}
	return nearest, nil
}

// checkLimit rejects a limit other than that of the oldest entry.
func (c *contender) checkLimit(ctx context.Context) error {
	l, err := Get(ctx, c.store, c.Name)
	if err != nil || l.Limit == c.Limit || len(l.Holders) == 0 {
		return err
	}
	rejection := kvstore.Errorf(http.StatusConflict,
		"the lock %q is in use with the limit %d, not %d: all its clients must use the same limit",
		c.Name, l.Limit, c.Limit)
	rejection.Details = conflict{Limit: l.Limit}
	return rejection
}

// callTimeout limits each call of a waiter. A timeout for a whole step would let a slow client renew its entry indefinitely,
// without seeing that it holds the lock.
func (c *contender) callTimeout() time.Duration {
	if c.Wait > 0 {
		return min(c.Timeout, c.grant.TTL/3) // leaves time to renew the lease at another member
	}
	return c.Timeout
}

// step renews the lease, and returns the result of look. A waiter for which look has failed for a whole TTL renews only after
// a success. Otherwise it could block the lock indefinitely, without learning that it holds it.
func (c *contender) step(ctx context.Context) (ahead []*mvccpb.KeyValue, err error) {
	if !c.failingSince.IsZero() && time.Since(c.failingSince) > c.grant.TTL {
		_, err = c.look(ctx)
	}
	if err == nil && time.Since(c.grant.Renewed) > c.grant.fresh() {
		err = c.renew(ctx)
		if c.timedOut {
			err = cmp.Or(c.abandonIfBlocking(ctx), err)
		}
	}
	if err != nil {
		return nil, err
	}
	return c.look(ctx)
}

// look creates the entry if necessary, and returns the keys ahead of it.
func (c *contender) look(ctx context.Context) (ahead []*mvccpb.KeyValue, err error) {
	if c.grant.Token == 0 {
		err = c.enter(ctx)
	}
	if err == nil {
		ahead, err = c.ahead(ctx)
	}
	if err == nil {
		c.failingSince = time.Time{}
	} else if c.failingSince.IsZero() {
		c.failingSince = time.Now()
	}
	return ahead, err
}

func (c *contender) wait(ctx context.Context) error {
	began, reported := time.Now(), false
	var foreign string // the last foreign key that was reported
	var retry pause.Backoff
	for {
		ahead, err := c.step(ctx)
		left := c.Wait - time.Since(began)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case failover.Transient(err) && left > 0:
			if c.Retrying != nil {
				c.Retrying(err)
			}
			retry.Wait(ctx)
			continue
		case err != nil:
			return err
		case ahead == nil:
			return nil
		case left <= 0:
			return c.busy(ctx)
		}
		blocked := isForeign(c.Name, ahead[0]) && string(ahead[0].Key) != foreign
		if c.Waiting != nil && (!reported || blocked) {
			if busy, ok := errors.AsType[*BusyError](c.busy(ctx)); ok {
				c.Waiting(busy)
				if _, named := busy.Foreign(); named {
					foreign = string(ahead[0].Key)
				}
			}
			reported = true
		}
		if untilRenewal := c.grant.TTL/3 - time.Since(c.grant.Renewed); untilRenewal > 0 {
			c.awaitDeletion(ctx, ahead, min(left, untilRenewal))
		}
	}
}

func (c *contender) busy(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, min(c.Timeout, c.grant.TTL))
	defer cancel()
	l, err := read(ctx, c.patient, c.Name, c.Limit, 0)
	if err != nil {
		return err
	}
	l.Holders = slices.DeleteFunc(l.Holders, func(e Entry) bool { return e.Key == c.grant.Key })
	return &BusyError{l}
}

// awaitDeletion waits until the entry or one of the keys ahead is deleted, so that a release wakes only a few
// waiters.
//
// A waiter for an exclusive lock needs all older keys to be deleted, so it may watch any of them. It takes the oldest that it
// knows. It then renews and reads while others still hold the lock, and needs no call if its turn comes soon. In the
// benchmark (-only apps -uses contend:150), the lock changes hands about a tenth more often.
func (c *contender) awaitDeletion(ctx context.Context, ahead []*mvccpb.KeyValue, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if len(c.older) < c.olderMax() {
		c.followDeletions(ctx, ahead)
		return
	}
	if c.Limit == 1 {
		ahead = c.older[len(c.older)-1:]
	}
	if len(ahead) == 1 {
		txn.Await(ctx, c.store, c.grant.Revision, nil, txn.Deletion(c.grant.Key), txn.Deletion(string(ahead[0].Key)))
		return
	}
	keys := map[string]bool{c.grant.Key: true}
	for _, pair := range ahead {
		keys[string(pair.Key)] = true
	}
	wanted := func(e *mvccpb.Event) bool { return keys[string(e.Kv.Key)] }
	txn.Await(ctx, c.store, c.grant.Revision, wanted, txn.Changes(c.Name+"/", pb.WatchCreateRequest_NOPUT))
}

// followDeletions is awaitDeletion for a waiter that knows all older keys. No key can become older, so the deletions alone show
// when it holds. They must come from one watcher, in whole revisions: otherwise the waiter could see the deletion of its
// predecessor, but miss an earlier or simultaneous one of its own entry.
func (c *contender) followDeletions(ctx context.Context, ahead []*mvccpb.KeyValue) {
	deleted := map[string]bool{}
	isDeleted := func(pair *mvccpb.KeyValue) bool { return deleted[string(pair.Key)] }
	revision := c.grant.Revision
	txn.AwaitResponse(ctx, c.store, revision, func(r *pb.WatchResponse) bool {
		for _, e := range r.Events {
			deleted[string(e.Kv.Key)], revision = true, e.Kv.ModRevision
		}
		if deleted[c.grant.Key] {
			return true
		}
		if r.Fragment || !slices.ContainsFunc(ahead, isDeleted) {
			return false
		}
		c.older, c.informed, c.grant.Revision = slices.DeleteFunc(c.older, isDeleted), true, revision
		return true
	}, txn.Changes(c.Name+"/", pb.WatchCreateRequest_NOPUT))
}
