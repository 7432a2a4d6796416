package httpapi

import (
	"cmp"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// releaseFoldersMax limits the folders that one request visits.
const releaseFoldersMax = 1000

func (r *reader) releaseFolders() (*publisher.Folders, error) { return r.releaseFoldersBelow("") }

// releaseFoldersBelow returns the folders with a prefix whose releases the user may read. It reads a few keys of each.
func (r *reader) releaseFoldersBelow(outer string) (_ *publisher.Folders, err error) {
	end := func(span state.Span, order pb.RangeRequest_SortOrder, keysOnly bool) *mvccpb.KeyValue {
		page, failure := r.view.Range(&pb.RangeRequest{Key: span.Key, RangeEnd: span.End, Limit: 1, SortOrder: order, KeysOnly: keysOnly})
		err = cmp.Or(err, failure)
		if len(page.Pairs) == 0 {
			return nil
		}
		return state.DecodePair(page.Pairs[0])
	}
	list, visited := &publisher.Folders{Folders: []publisher.Listed{}}, 0
	for _, span := range r.spans {
		last := func(prefix string) *mvccpb.KeyValue {
			if part, some := span.Below(prefix); some {
				return end(part, pb.RangeRequest_DESCEND, false)
			}
			return nil
		}
		for rest, some := span.Below(release.Root + outer); some && len(rest.End) > 0; visited++ {
			first := end(rest, pb.RangeRequest_NONE, true)
			if first == nil {
				break
			}
			if visited == releaseFoldersMax {
				return list, err
			}
			rest.Key = slices.Concat(first.Key, []byte{0})
			if folder, prefix, ok := release.FolderOf(string(first.Key)); ok {
				rest.Key = []byte(clientv3.GetPrefixRangeEnd(prefix))
				list.Folders = append(list.Folders, publisher.Summarize(folder, last))
			}
		}
	}
	list.Complete = true
	return list, err
}

// listFolders adds the failed machines to releaseFolders.
func (s releases) listFolders(r *request) (*publisher.Folders, error) {
	outer := r.Params.Get("prefix")
	return read(s.api.member, r, func(r *reader) (*publisher.Folders, error) {
		list, err := r.releaseFoldersBelow(outer)
		if err != nil || len(list.Folders) == 0 {
			return list, err
		}
		failed, err := r.decodeReports(machines.DecodeFailed)
		if err != nil {
			return nil, err
		}
		for i, f := range list.Folders {
			overlaps := func(prefix string) bool {
				return strings.HasPrefix(prefix, f.Folder) || strings.HasPrefix(f.Folder, prefix)
			}
			list.Folders[i].Failed = countMachines(*failed, func(r machines.Report) bool { return slices.ContainsFunc(r.Prefixes, overlaps) })
		}
		return list, nil
	})
}

// HasKeys reports whether any key has a prefix.
func HasKeys(v *state.View, prefix string) (bool, error) {
	found, err := v.Range(&pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix)), CountOnly: true})
	return err == nil && found.Count > 0, err
}

// owner tells a user who may write a key whether that bypasses releases, even without a grant on them.
func (s releases) owner(r *request) (*publisher.Owner, error) {
	key := r.Params.Get("key")
	if key == "" {
		return nil, kvstore.Invalid("key", "is required")
	}
	withMachines, err := r.Bool("machines")
	if err != nil {
		return nil, err
	}
	return state.Newest(s.api.backend.View(), func(v *state.View) (*publisher.Owner, error) {
		access, err := s.api.gate.Auth.Access(r.ctx, v)
		if err == nil {
			err = access.Write([]byte(key), nil)
		}
		if err != nil {
			return nil, err
		}
		coverage := folderIn(v, "").Coverage()
		cover, errCover := coverage.Of(r.ctx, key)
		extent, errExtent := coverage.Extent(r.ctx, key)
		if err := cmp.Or(errCover, errExtent); err != nil {
			return nil, err
		}
		folder, staged := cover.Folder, cover.Staged
		followed := false
		if withMachines {
			reports, err := unrestricted(v).reports()
			if err != nil {
				return nil, err
			}
			var inner string
			inner, followed = publisher.StagingFolder(key, folder, *reports)
			if !staged {
				folder = inner
			}
		}
		mayChange := func(prefix string) bool {
			return access.ReadWrite([]byte(prefix), []byte(clientv3.GetPrefixRangeEnd(prefix))) == nil
		}
		permitted := folder != "" && mayChange(folder) && mayChange(release.Root+folder)
		return &publisher.Owner{Folder: folder, Permitted: permitted, Followed: followed, Staged: staged, Extent: extent}, nil
	})
}
