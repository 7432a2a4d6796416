package poll

import (
	"context"
	"net/http"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// A store that has lost its data looks like one in which the folder was deleted, and only in the second case may a machine discard its
// configuration (see lineage.Gap). A Subscriber can tell the two apart because it remembers its keys, and the store from which it has
// read them. For a poller, the server knows only the version of the last response: a revision, a number of keys, a release and a digest.
//
// So if the folder seems to be missing, the server counts its keys at that revision. If the store had as many keys then as the poller
// has, it is taken for the same store, and the deletion is real. If it had another number, or has not reached that revision, it has lost
// the folder. The poll then fails with status 409, and the poller keeps its content.

// hasLost reports whether the store has lost the folder that a poller has, as when the cluster was replaced by an empty one. The
// poller must then keep its content. v describes that content; folder and h describe what the store has now.
func hasLost(ctx context.Context, f release.Folder, v version, folder polledRange, h release.Head) (bool, error) {
	if v.keys == 0 || v.digest == folder.digest {
		return false, nil
	}
	overlap := lineage.Overlap{Stored: len(folder.kvs), HasRelease: h.HasRelease()}
	if v.Release != 0 && !overlap.HasRelease {
		// The poller has a release, and the store has none. The folder counts as restored once it has most keys of that release
		// again. The poller sends only the number of its keys, so the names cannot be compared, and each stored key is assumed
		// to be one of them. Keys in subfolders with their own releases are left out: another publisher may have written those.
		subfolders, err := f.Subfolders(ctx)
		if err != nil {
			return false, err
		}
		overlap.Released = int(v.keys)
		for _, pair := range folder.kvs {
			if !subfolders.Contain(string(pair.Key[len(f.Prefix):])) {
				overlap.Common++
			}
		}
	}
	return release.KeepsData(lineage.Gap{Missing: overlap.IsMissing()}, func() (bool, error) {
		hasItsRelease := v.IsCandidate() || v.Release <= h.Current
		return hasHad(ctx, f, v.revision, hasItsRelease, func(keys int64) bool { return keys == v.keys })
	})
}

// CheckEmpty is for a reader that has read the folder at a revision, and finds it empty now. It returns an error with status
// 409 if the store is not the one that was read. Unless the reader says that it had keys, only a revision that the store has not
// reached shows that.
func CheckEmpty(ctx context.Context, f release.Folder, since int64, hadKeys bool) error {
	isLost, err := release.KeepsData(lineage.Gap{Missing: lineage.Overlap{Stored: 0}.IsMissing()}, func() (bool, error) {
		return hasHad(ctx, f, since, true, func(keys int64) bool { return keys > 0 || !hadKeys })
	})
	if isLost && err == nil {
		return errWithheld(0, "since")
	}
	return err
}

// hasHad reports whether the number of keys that the folder had at a revision satisfies fits. If that revision has been compacted, it
// returns assumed. That case is common, because the revision of an idle poller is often older than the store's history.
func hasHad(ctx context.Context, f release.Folder, revision int64, assumed bool, fits func(keys int64) bool) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	then := txn.Prefix(f.Prefix)
	then.Revision, then.CountOnly = revision, true
	r, err := f.Store.KV.Range(ctx, then)
	switch {
	case kvstore.Is(err, rpctypes.ErrFutureRev):
		return false, nil
	case kvstore.Is(err, rpctypes.ErrCompacted):
		return assumed, nil
	}
	return fits(r.GetCount()), err
}

// errWithheld is the response to a poll of a lost folder with some number of keys. parameter identifies the poller's copy.
func errWithheld(keys int, parameter string) error {
	folder := "the folder as it is"
	if keys == 0 {
		folder = "the empty folder"
	}
	return kvstore.Errorf(http.StatusConflict, "%v: keep the last content, or poll without %s to accept %s", release.LostError(keys), parameter, folder)
}
