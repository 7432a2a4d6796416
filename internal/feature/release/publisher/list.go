package publisher

import (
	"context"
	"fmt"
	"maps"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// List is the retained releases of a folder.
type List struct {
	Current    int64             `json:"current" doc:"0: none."`
	Unfinished bool              `json:"unfinished" doc:"The folder contains only a part of the current release."`
	Releases   []release.Release `json:"releases" doc:"Newest first."`
}

// List returns the retained releases.
func (f Folder) List(ctx context.Context) (List, error) {
	l, err := f.ReadLog(ctx)
	h := List{Current: l.Current, Unfinished: len(l.Unwritten) > 0, Releases: []release.Release{}}
	for _, number := range l.Numbers() {
		h.Releases = append(h.Releases, l.Records[number].Release)
	}
	return h, err
}

// Get returns a release, and its values by name.
func (f Folder) Get(ctx context.Context, number int64) (release.Release, map[string][]byte, error) {
	l, err := f.ReadLog(ctx)
	if err != nil {
		return release.Release{}, nil, err
	}
	r, err := l.Find(number)
	if err != nil {
		return release.Release{}, nil, err
	}
	all := release.Blobs{}
	content, err := f.loadContent(ctx, all, r, nil)
	if err != nil {
		return release.Release{}, nil, err
	}
	values, err := f.ValuesOf(ctx, all, content)
	return r.Release, values, err
}

// Live stands for the present content of the folder in Diff.
const Live = -1

// Difference is a key whose values differ. A value is nil if the key does not exist.
type Difference struct {
	Name     string
	From, To []byte
}

// Diff compares two releases. The number 0 stands for an empty folder. Of the subfolders that have releases of
// their own, and those that either release has left out, it shows only what the releases between the two have written there.
func (f Folder) Diff(ctx context.Context, from, to int64) (differences []Difference, err error) {
	l, err := f.ReadLog(ctx)
	if err != nil {
		return nil, err
	}
	without, err := f.Subfolders(ctx)
	if err != nil {
		return nil, err
	}
	without = l.Records[from].LeftOut(l.Records[to].LeftOut(without))
	all := release.Blobs{}
	var live, foreign release.Manifest
	if from == Live || to == Live {
		kvs, _, err := f.Read(ctx, f.Prefix)
		if err != nil {
			return nil, err
		}
		live, foreign = all.AddFolder(f.Prefix, kvs, without)
		all.AddSharedPages(listed(live, foreign), l.Records[max(from, to)].Pages)
	}
	manifestOf := func(number, other int64) (release.Manifest, error) {
		if number == Live {
			return live, nil
		}
		r, err := l.Find(number)
		if err != nil && number != 0 {
			return nil, err
		}
		return f.loadUnshared(ctx, all, r, l.Records[other], without)
	}
	before, err := manifestOf(from, to)
	if err != nil {
		return nil, err
	}
	after, err := manifestOf(to, from)
	if err != nil {
		return nil, err
	}
	switch {
	case from <= 0 || to <= 0: // one side is not a release
	case from < to:
		err = f.addWrites(ctx, all, l, from, to, without, before, after)
	default:
		err = f.addWrites(ctx, all, l, to, from, without, after, before)
	}
	if err != nil {
		return nil, err
	}
	names := differing(before, after)
	var wanted []release.Blob
	for _, name := range names {
		wanted = append(wanted, before[name], after[name])
	}
	if err := f.Load(ctx, all, wanted); err != nil {
		return nil, err
	}
	for _, name := range names {
		differences = append(differences, Difference{name, all.Value(before[name]), all.Value(after[name])})
	}
	return differences, nil
}

// A baseline is a folder compared with its current release.
type baseline struct {
	release.Log
	kvs   []*mvccpb.KeyValue
	blobs release.Blobs

	subfolders release.Subfolders // those with releases of their own; the manifests below exclude them
	foreign    release.Manifest   // their content
	merge      *MergeBase

	live    release.Manifest // the content of the folder
	current release.Manifest // the content of the current release
	edited  release.Manifest // current with the edits made outside a release; equal to live unless a write is unfinished
}

func (f Folder) readBaseline(ctx context.Context) (b baseline, err error) {
	if b.Log, err = f.ReadLog(ctx); err != nil {
		return b, err
	}
	if b.kvs, _, err = f.Read(ctx, f.Prefix); err != nil {
		return b, err
	}
	// The subfolders of a proposal's plan do not suffice: another one may have got a release since.
	if b.subfolders, err = f.Subfolders(ctx); err != nil {
		return b, err
	}
	b.blobs = make(release.Blobs, len(b.kvs))
	b.live, b.foreign = b.blobs.AddFolder(f.Prefix, b.kvs, b.subfolders)
	b.blobs.AddSharedPages(listed(b.live, b.foreign), b.Records[b.Current].Pages)
	b.edited = maps.Clone(b.live)
	if b.merge, err = f.loadMergeBase(ctx, b.blobs, b.Log, b.Current, b.subfolders); err != nil {
		return b, err
	}
	if b.current, err = f.loadContent(ctx, b.blobs, b.Records[b.Current], b.subfolders); err != nil || len(b.Unwritten) == 0 {
		return b, err
	}
	previous, err := f.loadContent(ctx, b.blobs, b.Records[b.Records[b.Current].Previous], b.subfolders)
	for _, name := range differing(previous, b.current) {
		if b.live[name] == previous[name] {
			b.edited.Set(name, b.current[name])
		}
	}
	return b, err
}

// revisions returns the modification revisions of the folder's keys.
func (b baseline) revisions() map[string]int64 {
	all := make(map[string]int64, len(b.kvs))
	for _, pair := range b.kvs {
		all[string(pair.Key)] = pair.ModRevision
	}
	return all
}

func (b baseline) drift() []string { return differing(b.current, b.edited) }

// Drift returns the names of the keys that were edited since the current release, if there is one.
func (f Folder) Drift(ctx context.Context) ([]string, error) {
	b, err := f.readBaseline(ctx)
	if err != nil || b.Current == 0 {
		return nil, err
	}
	return b.drift(), nil
}

// PlanRollback proposes to give the folder the content of a release. The number 0 selects the predecessor of the
// current release. It is rejected after edits outside a release, because the user may mean to undo only those, and after
// a rollback, because a repeated command would reinstall the release that the first one has removed.
func (f Folder) PlanRollback(ctx context.Context, number int64) (p Proposal, err error) {
	b, err := f.readBaseline(ctx)
	if err != nil {
		return p, err
	}
	if b.Rollout != nil {
		return p, f.errBusy(b.State)
	}
	if number == 0 {
		if number, err = b.rollbackTarget(); err != nil {
			return p, err
		}
	}
	r, err := b.Find(number)
	if err != nil {
		return p, err
	}
	if r.Status != release.Released && r.Status != release.Drift {
		return p, conflictf("release %d was never promoted: its status is %s", number, r.Status)
	}
	return f.planRestore(ctx, b, r)
}

func (f Folder) planRestore(ctx context.Context, b baseline, r release.Record) (Proposal, error) {
	p := Proposal{
		Revision: b.Revision, Restores: r.Number, LeftOut: r.LeftOut(b.subfolders),
		Message: fmt.Sprintf("Roll back to release %d", r.Number),
	}
	content, err := f.loadContent(ctx, b.blobs, r, p.LeftOut)
	if err != nil {
		return p, err
	}
	undone, err := f.undoMerges(ctx, b, r.Number)
	if err != nil {
		return p, err
	}
	options := plan.ApplyOptions{Prune: true, TTLs: plan.SkipTTLs, Without: p.LeftOut, Except: map[string]bool{}}
	for name, value := range undone {
		content.Set(name, value)
		options.Except[name] = true
	}
	if p.Merge, err = f.restoreMergeBase(ctx, b, r.Number, undone); err != nil {
		return p, err
	}
	values, err := f.ValuesOf(ctx, b.blobs, content)
	if err != nil {
		return p, err
	}
	expiring, err := f.readExpiring(ctx)
	if err != nil {
		return p, err
	}
	planned, err := plan.Apply(folder.Document{Folder: folder.Of(values)}, f.targetOf(b.kvs, expiring), options)
	p.Changes = planned.Changes
	return p, err
}

// readExpiring returns the keys of the folder that have a TTL of the v2 API, and so belong to running programs.
func (f Folder) readExpiring(ctx context.Context) (map[string]bool, error) {
	ctx = metadata.AppendToOutgoingContext(ctx, extension.ExpiringHeader, "1")
	read := func(r *pb.RangeRequest) (*pb.RangeResponse, error) {
		return f.Store.WithCallTimeout(f.Timeout).KV.Range(ctx, r)
	}
	request, expiring := txn.Prefix(f.Prefix), map[string]bool{}
	request.KeysOnly, request.Limit = true, pageKeys
	for page, err := range kvstore.UnpinnedPages(request, read) {
		if err != nil {
			return nil, err
		}
		set := extension.ExpiringOf(page)
		for i, pair := range page.Kvs {
			if set.Has(i) {
				expiring[string(pair.Key)] = true
			}
		}
	}
	return expiring, nil
}

// targetOf returns the keys of the folder for a plan.
func (f Folder) targetOf(kvs []*mvccpb.KeyValue, expiring map[string]bool) plan.Target {
	stored := make([]plan.Key, len(kvs))
	for i, pair := range kvs {
		stored[i] = plan.Key{Name: string(pair.Key), Value: pair.Value, Revision: pair.ModRevision, Lease: pair.Lease}
		stored[i].Expires = expiring[stored[i].Name]
	}
	return plan.Target{Folder: plan.Folder{Prefix: f.Prefix, Keys: plan.List(stored)}}
}

func (b baseline) rollbackTarget() (int64, error) {
	previous, drift := b.Records[b.Current].Previous, b.drift()
	switch {
	case b.Current != 0 && len(drift) > 0:
		choices := fmt.Sprintf("%d undoes only the edits", b.Current)
		if previous != 0 {
			choices += fmt.Sprintf(", and %d also undoes that release", previous)
		}
		return 0, conflictf("keys such as %.200q were edited after release %d, so name the release to restore: %s",
			drift[0], b.Current, choices)
	case b.Records[b.Current].Restores != 0:
		return 0, conflictf("release %d is already a rollback to release %d, so name the release to restore: %d would undo that rollback",
			b.Current, b.Records[b.Current].Restores, previous)
	case previous == 0:
		return 0, kvstore.Errorf(http.StatusNotFound, "the folder has no earlier release")
	}
	return previous, nil
}

func conflictf(format string, args ...any) error {
	return kvstore.Errorf(http.StatusConflict, format, args...)
}
