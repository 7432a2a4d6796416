package release

import (
	"context"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
)

// Subfolders are names within a folder that end with a slash. They are sorted, and none contains another.
type Subfolders []string

// Contain reports whether a name is in one of the subfolders.
func (all Subfolders) Contain(name string) bool {
	i, found := slices.BinarySearch(all, name)
	return found || (i > 0 && strings.HasPrefix(name, all[i-1]))
}

// Subfolders returns the subfolders that have releases of their own, which the folder's releases leave out (RO9). The
// grant on a folder's releases covers them, and a user with a narrower one finds none.
func (f Folder) Subfolders(ctx context.Context) (Subfolders, error) {
	var names []string
	err := f.WalkSubfolders(ctx, func(inner Folder) (bool, error) {
		own, err := inner.hasOwnReleases(ctx)
		if own {
			names = append(names, inner.Prefix[len(f.Prefix):])
		}
		return own, err
	})
	return Outermost(names), err
}

// WalkSubfolders visits the subfolders that have keys below Root. If visit returns true, those within that one may be skipped.
func (f Folder) WalkSubfolders(ctx context.Context, visit func(Folder) (skip bool, _ error)) error {
	if f.MayRead != nil && !f.MayRead(ctx, Root+f.Prefix) {
		return nil
	}
	rest := txn.Prefix(Root + f.Prefix)
	rest.KeysOnly, rest.Limit = true, 1
	for {
		limited, cancel := context.WithTimeout(ctx, f.Timeout)
		page, err := f.Store.KV.Range(limited, rest)
		cancel()
		if err != nil && !IsDenial(err) {
			return err
		}
		first := txn.First(page)
		if first == nil {
			return nil
		}
		folder, prefix, ok := FolderOf(string(first.Key))
		if !ok || len(folder) < len(f.Prefix) {
			rest.Key = slices.Concat(first.Key, []byte{0})
			continue
		}
		rest.Key = []byte(clientv3.GetPrefixRangeEnd(prefix))
		if folder == f.Prefix {
			continue
		}
		inner := f
		inner.Prefix = folder
		if skip, err := visit(inner); err != nil {
			return err
		} else if skip {
			rest.Key = []byte(clientv3.GetPrefixRangeEnd(Root + folder))
		}
	}
}

// hasOwnReleases reports whether a release of the folder has been promoted or is running. An attempt that has failed leaves
// records too, but the keys still belong to whoever has released them before.
func (f Folder) hasOwnReleases(ctx context.Context) (bool, error) {
	if CheckFolder(f.Prefix) != nil {
		return false, nil
	}
	for _, limit := range []int64{1, 0} { // the newest record usually decides, so that the others need not be read
		l, err := f.readNewest(ctx, limit)
		if err != nil {
			return false, err
		}
		for _, r := range l.Records {
			if r.Status == Released || r.Status == Running {
				return true, nil
			}
		}
	}
	return false, nil
}

// Outermost returns the prefixes that do not begin with another one.
func Outermost(prefixes []string) (outer []string) {
	for _, prefix := range slices.Sorted(slices.Values(prefixes)) {
		if len(outer) == 0 || !strings.HasPrefix(prefix, outer[len(outer)-1]) {
			outer = append(outer, prefix)
		}
	}
	return outer
}
