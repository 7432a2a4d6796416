package queue

import (
	"bytes"
	"context"
	"iter"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
)

// ListMax is the largest number of queues in a Listing.
const ListMax = 1000

// listReadsMax is the number of queues that a listing reads concurrently.
const listReadsMax = 50

// Listing is the state of all queues.
type Listing struct {
	Queues   []Info `json:"queues"`
	Complete bool   `json:"complete"`          // false if there are more queues
	Warning  string `json:"warning,omitempty"` // set if the queues are going to fill the store
}

// List returns up to limit queues. It requires the permission to read all of them.
func List(ctx context.Context, s kvstore.Store, limit int) (Listing, error) {
	return listOf(ctx, s, names(ctx, s, txn.Prefix(Prefix)), limit)
}

// listVisible returns up to limit of the queues within a range that a caller may read. If that is not all of them, it searches the ranges
// that the caller's user was granted, so that other teams' queues cost nothing. Without the name of that user, the host finds all names.
func listVisible(ctx context.Context, host, caller kvstore.Store, user string, within *pb.RangeRequest, limit int) (Listing, error) {
	l, err := listOf(ctx, caller, names(ctx, caller, within), limit)
	if !kvstore.Is(err, rpctypes.ErrPermissionDenied) {
		return l, err
	}
	granted, areKnown := grantedRanges(ctx, caller, user)
	if len(granted) == 0 {
		if _, hostErr := List(ctx, host, 0); kvstore.Denied(hostErr) { // a proxy whose own user may not read them either
			return l, err
		}
	}
	if areKnown {
		for _, r := range granted {
			r.Key = []byte(max(string(r.Key), string(within.Key)))
		}
		return listOf(ctx, caller, names(ctx, caller, granted...), limit)
	}
	return listOf(ctx, caller, names(ctx, host, within), limit)
}

// listOf returns up to limit of some queues, and skips those that the store's user may not read.
func listOf(ctx context.Context, s kvstore.Store, names iter.Seq2[string, error], limit int) (Listing, error) {
	l := Listing{Queues: []Info{}}
	var unread []string
	for name, err := range names {
		if unread = append(unread, name); err == nil && len(l.Queues)+len(unread) > limit { // one more shows that the list is incomplete
			l.Queues, err = appendReadable(ctx, s, l.Queues, unread)
			unread = nil
		}
		if err != nil {
			return Listing{}, err
		}
		if len(l.Queues) > limit {
			break
		}
	}
	all, err := appendReadable(ctx, s, l.Queues, unread)
	if err != nil {
		return Listing{}, err
	}
	l.Queues, l.Complete = all[:min(len(all), limit)], len(all) <= limit
	if len(l.Queues) > 0 {
		l.Warning = warning(ctx, s)
	}
	return l, nil
}

// appendReadable reads queues concurrently, and appends those that the store's user may read.
func appendReadable(ctx context.Context, s kvstore.Store, queues []Info, names []string) ([]Info, error) {
	read := make([]Info, len(names))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(listReadsMax)
	for i, name := range names {
		reads.Go(func() error {
			info, err := Get(ctx, s, name)
			if kvstore.Is(err, rpctypes.ErrPermissionDenied) {
				return nil
			}
			read[i] = info
			return err
		})
	}
	err := reads.Wait()
	return append(queues, slices.DeleteFunc(read, func(q Info) bool { return q.Name == "" })...), err
}

// grantedRanges returns the keys of queues that a user's roles may read, sorted by their beginnings, or false if it cannot tell.
func grantedRanges(ctx context.Context, s kvstore.Store, user string) (granted []*pb.RangeRequest, ok bool) {
	if user == "" {
		return nil, false
	}
	auth := pb.NewAuthClient(s.Conn)
	account, err := auth.UserGet(ctx, &pb.AuthUserGetRequest{Name: user})
	if err != nil {
		return nil, false
	}
	for _, name := range account.Roles {
		role, err := auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: name})
		if err != nil {
			return nil, false
		}
		for _, p := range role.Perm {
			r := txn.Prefix(Prefix)
			r.Key = []byte(max(string(r.Key), string(p.Key)))
			if string(p.RangeEnd) != "\x00" {
				r.RangeEnd = []byte(min(string(r.RangeEnd), string(p.RangeEnd)))
			}
			if p.PermType != authpb.Permission_WRITE && bytes.Compare(r.Key, r.RangeEnd) < 0 {
				granted = append(granted, r)
			}
		}
	}
	slices.SortFunc(granted, func(a, b *pb.RangeRequest) int { return bytes.Compare(a.Key, b.Key) })
	return granted, true
}
