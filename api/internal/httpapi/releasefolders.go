package httpapi

import (
	"cmp"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/recipe/release"
	"github.com/kvorum/kvorum/state"
)

// releaseFoldersMax limits the folders that one request visits.
const releaseFoldersMax = 1000

// releaseFolders returns the folders whose releases the user may read. It reads a few keys of each.
func (r *reader) releaseFolders() (_ *release.Folders, err error) {
	end := func(span state.Span, order pb.RangeRequest_SortOrder, keysOnly bool) *mvccpb.KeyValue {
		page, failure := r.view.Range(&pb.RangeRequest{Key: span.Key, RangeEnd: span.End, Limit: 1, SortOrder: order, KeysOnly: keysOnly})
		err = cmp.Or(err, failure)
		if len(page.Pairs) == 0 {
			return nil
		}
		return state.DecodePair(page.Pairs[0])
	}
	list, visited := &release.Folders{Folders: []release.Listed{}}, 0
	for _, span := range r.spans {
		last := func(prefix string) *mvccpb.KeyValue {
			if part, some := span.Below(prefix); some {
				return end(part, pb.RangeRequest_DESCEND, false)
			}
			return nil
		}
		for rest, some := span.Below(release.Root); some && len(rest.End) > 0; visited++ {
			first := end(rest, pb.RangeRequest_NONE, true)
			if first == nil {
				break
			}
			if visited == releaseFoldersMax {
				return list, err
			}
			rest.Key = slices.Concat(first.Key, []byte{0})
			if folder, prefix, ok := release.FolderOf(string(first.Key)); ok {
				rest.Key = []byte(coord.PrefixEnd(prefix))
				list.Folders = append(list.Folders, release.Listed{Folder: folder, Abandoned: release.Abandoned(folder, last)})
			}
		}
	}
	list.Complete = true
	return list, err
}
