package lock

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

// Limits of what is listed.
const (
	waitersMax = 20   // waiters listed per lock
	locksMax   = 1000 // locks found through their keys below ClientPrefix
	leasesMax  = 1000 // leases searched for the locks of other clients
	parallel   = 16   // concurrent calls to the store
	txnOpsMax  = 128  // etcd's default limit of operations per transaction
)

// Lock is the state of a lock.
type Lock struct {
	Name     string  `json:"name"`
	Revision int64   `json:"revision"`
	Limit    int     `json:"limit"`
	Holders  []Entry `json:"holders"`
	Waiting  int64   `json:"waiting"`
	Waiters  []Entry `json:"waiters" doc:"The first waiters, in order."`
}

// Get returns the state of a lock. A lock that is not held has no holders.
func Get(ctx context.Context, s kvstore.Store, name string) (Lock, error) {
	return read(ctx, s, name, 0, 0)
}

// read returns a lock at a revision, or now if that is 0. limit is the expected limit, or 0.
func read(ctx context.Context, s kvstore.Store, name string, limit int, revision int64) (Lock, error) {
	request := byAge(name, pb.RangeRequest_ASCEND, max(1, limit)+waitersMax)
	request.Revision = revision
	r, err := s.KV.Range(ctx, request)
	if err != nil {
		return Lock{}, err
	}
	l := Lock{Name: name, Revision: r.Header.Revision, Limit: max(1, limit), Holders: []Entry{}, Waiters: []Entry{}}
	for _, pair := range r.Kvs {
		if !isForeign(name, pair) {
			l.Limit = limitOf(pair)
			break
		}
	}
	if l.Limit > max(1, limit) && r.More {
		return read(ctx, s, name, l.Limit, revision)
	}
	entries, holders := make([]Entry, len(r.Kvs)), 0
	for i, pair := range r.Kvs {
		entries[i] = entryOf(name, pair)
		hasSlot := i == holders && i < l.Limit
		if hasSlot && (entries[i].Foreign || limitOf(pair) == l.Limit) {
			holders++
			if !entries[i].Foreign {
				entries[i].Token = pair.CreateRevision
			}
		}
	}
	if err := describe(ctx, s, entries); err != nil {
		return Lock{}, err
	}
	l.Holders, l.Waiters = append(l.Holders, entries[:holders]...), append(l.Waiters, entries[holders:]...)
	l.Waiting = r.Count - int64(holders)
	return l, nil
}

// describe adds the clients to entries, if the user may read them.
func describe(ctx context.Context, s kvstore.Store, entries []Entry) error {
	for some := range slices.Chunk(entries, txnOpsMax) {
		gets := make([]txn.Op, len(some))
		for i, e := range some {
			gets[i] = txn.Get(ClientPrefix + e.Key)
		}
		r, _, err := txn.Read(ctx, s, gets...)
		if err != nil {
			return unlessDenied(err)
		}
		for i := range some {
			_ = json.Unmarshal(txn.First(r[i]).GetValue(), &some[i].Client) // the key is optional
		}
	}
	return nil
}

func unlessDenied(err error) error {
	if kvstore.Is(err, rpctypes.ErrPermissionDenied) {
		return nil
	}
	return err
}

// Observe returns the state of a lock once its holders or their values differ from those at a revision, or
// after wait.
func Observe(ctx context.Context, s kvstore.Store, name string, since int64, wait time.Duration) (Lock, error) {
	before, err := read(ctx, s, name, 0, since)
	if kvstore.Is(err, rpctypes.ErrCompacted) || kvstore.Is(err, rpctypes.ErrFutureRev) {
		return Get(ctx, s, name)
	}
	if err != nil {
		return Lock{}, err
	}
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	same := func(a, b Entry) bool { return a.Key == b.Key && a.Token == b.Token && a.Value == b.Value }
	for {
		now, err := Get(ctx, s, name)
		if err != nil || waiting.Err() != nil || !slices.EqualFunc(before.Holders, now.Holders, same) {
			return now, err
		}
		txn.Await(waiting, s, now.Revision, nil, txn.Changes(name+"/"))
	}
}

// Listing is the locks that are in use.
type Listing struct {
	Locks []Lock `json:"locks"`

	// Complete is false if there are too many locks or leases, or if the user may not list the leases.
	Complete bool `json:"complete"`

	// Denied says that the user may not list the leases. Only then can a search with other credentials find more.
	Denied bool `json:"-"`
}

// List returns the locks that the user may read. Clients such as etcdctl write no key below ClientPrefix, so it
// also looks at the keys of leases.
func List(ctx context.Context, s kvstore.Store) (Listing, error) {
	return listFoundBy(ctx, s, s)
}

// listVisible is List for a caller that may lack the permission to search for locks. The host then searches.
func listVisible(ctx context.Context, host, caller kvstore.Store) (Listing, error) {
	own, err := List(ctx, caller)
	if err != nil || !own.Denied {
		return own, err
	}
	found, err := listFoundBy(ctx, host, caller)
	if kvstore.Denied(err) || (err == nil && len(found.Locks) < len(own.Locks)) { // a proxy's user may see less
		return own, nil
	}
	return found, err
}

// listFoundBy searches for locks with one identity, and returns those that another one may read.
func listFoundBy(ctx context.Context, searcher, reader kvstore.Store) (Listing, error) {
	names, complete, err := describedNames(ctx, searcher, locksMax)
	if err != nil {
		return Listing{}, err
	}
	searched, err := addLeasedNames(ctx, searcher, names)
	denied := kvstore.Is(err, rpctypes.ErrPermissionDenied)
	if err != nil && !denied {
		return Listing{}, err
	}
	locks, err := getAll(ctx, reader, names)
	return Listing{Locks: locks, Complete: complete && searched, Denied: denied}, err
}

// describedNames returns the names of up to limit locks that have keys below ClientPrefix.
func describedNames(ctx context.Context, s kvstore.Store, limit int) (names map[string]bool, complete bool, _ error) {
	names = map[string]bool{}
	request := txn.Prefix(ClientPrefix)
	request.KeysOnly, request.Limit = true, 1000
	read := func(r *pb.RangeRequest) (*pb.RangeResponse, error) { return s.KV.Range(ctx, r) }
	for r, err := range kvstore.UnpinnedPages(request, read) { // the names are only candidates, whose locks are read afterwards
		if err != nil {
			return names, true, unlessDenied(err)
		}
		for _, pair := range r.Kvs {
			key := strings.TrimPrefix(string(pair.Key), ClientPrefix)
			if slash := strings.LastIndexByte(key, '/'); slash >= 0 && !names[key[:slash]] {
				if len(names) == limit {
					return names, false, nil
				}
				names[key[:slash]] = true
			}
		}
	}
	return names, true, nil
}

func addLeasedNames(ctx context.Context, s kvstore.Store, names map[string]bool) (complete bool, _ error) {
	all, err := s.Lease.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
	if err != nil {
		return false, err
	}
	// A busy queue has hundreds of leases, and each would cost a call.
	leases := slices.DeleteFunc(all.Leases, func(l *pb.LeaseStatus) bool { return keyspace.ClassOfLease(l.ID) != keyspace.OrdinaryClass })
	var mu sync.Mutex
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(parallel)
	for _, lease := range leases[:min(len(leases), leasesMax)] {
		calls.Go(func() error {
			r, err := s.Lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: lease.ID, Keys: true})
			mu.Lock()
			defer mu.Unlock()
			for _, key := range r.GetKeys() {
				name, ok := strings.CutSuffix(string(key), fmt.Sprintf("/%x", lease.ID))
				if ok && !strings.HasPrefix(string(key), ClientPrefix) {
					names[name] = true
				}
			}
			return unlessDenied(err)
		})
	}
	return len(leases) <= leasesMax, calls.Wait()
}

// getAll returns those of the named locks that are in use, sorted by name.
func getAll(ctx context.Context, s kvstore.Store, names map[string]bool) ([]Lock, error) {
	locks := make([]Lock, len(names))
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(parallel)
	for i, name := range slices.Sorted(maps.Keys(names)) {
		calls.Go(func() (err error) {
			locks[i], err = Get(ctx, s, name)
			return unlessDenied(err)
		})
	}
	err := calls.Wait()
	return slices.DeleteFunc(locks, func(l Lock) bool { return len(l.Holders) == 0 }), err
}
