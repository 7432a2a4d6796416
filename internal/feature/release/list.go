package release

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// List is the retained releases of a folder.
type List struct {
	Current    int64     `json:"current" doc:"0: none."`
	Unfinished bool      `json:"unfinished" doc:"The folder contains only a part of the current release."`
	Releases   []Release `json:"releases" doc:"Newest first."`
}

// A log is the records of a folder and its state, at one revision.
type log struct {
	state
	records map[int64]record
}

func (f Folder) readLog(ctx context.Context) (log, error) { return f.readNewest(ctx, 0) }

// readNewest is readLog for a limited number of the newest records. The limit 0 selects all.
func (f Folder) readNewest(ctx context.Context, limit int64) (l log, err error) {
	if err := CheckFolder(f.Prefix); err != nil {
		return l, err
	}
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	records := txn.Prefix(f.key(logKeys))
	if limit > 0 {
		records.Limit, records.SortOrder = limit, pb.RangeRequest_DESCEND
	}
	results, revision, err := txn.Read(ctx, f.Store, txn.Range(txn.Prefix(f.key(stateKeys))), txn.Range(records))
	if err != nil {
		return l, err
	}
	if l.state, err = stateOf(results[0].Kvs, revision); err != nil {
		return l, err
	}
	l.records = map[int64]record{}
	for _, pair := range results[1].Kvs {
		var r record
		if err := decode(pair, &r); err != nil {
			return l, err
		}
		hasPublisher := l.rollout != nil && l.rollout.Release == r.Number
		if r.Status == Running && !hasPublisher {
			r.Status, r.Reason = Interrupted, "its publisher stopped responding, so the candidate was withdrawn"
		}
		l.records[r.Number] = r
	}
	return l, nil
}

// numbers returns the numbers of the records, newest first.
func (l log) numbers() []int64 {
	numbers := slices.Sorted(maps.Keys(l.records))
	slices.Reverse(numbers)
	return numbers
}

func (l log) find(number int64) (record, error) {
	r, ok := l.records[number]
	if !ok {
		return r, kvstore.Errorf(http.StatusNotFound,
			"the folder has no release %d: it never existed, was deleted, or is older than the %d that are retained", number, Retained)
	}
	return r, nil
}

// List returns the retained releases.
func (f Folder) List(ctx context.Context) (List, error) {
	l, err := f.readLog(ctx)
	h := List{Current: l.Current, Unfinished: len(l.Unwritten) > 0, Releases: []Release{}}
	for _, number := range l.numbers() {
		h.Releases = append(h.Releases, l.records[number].Release)
	}
	return h, err
}

// Get returns a release, and its values by name.
func (f Folder) Get(ctx context.Context, number int64) (Release, map[string][]byte, error) {
	l, err := f.readLog(ctx)
	if err != nil {
		return Release{}, nil, err
	}
	r, err := l.find(number)
	if err != nil {
		return Release{}, nil, err
	}
	all := blobs{}
	content, err := f.loadContent(ctx, all, r, nil)
	if err != nil {
		return Release{}, nil, err
	}
	values, err := f.valuesOf(ctx, all, content)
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
	l, err := f.readLog(ctx)
	if err != nil {
		return nil, err
	}
	without, err := f.Subfolders(ctx)
	if err != nil {
		return nil, err
	}
	without = l.records[from].leftOut(l.records[to].leftOut(without))
	all := blobs{}
	manifestOf := func(number int64) (manifest, error) {
		if number == Live {
			kvs, _, err := f.read(ctx, f.Prefix)
			own, _ := all.addFolder(f.Prefix, kvs, without)
			return own, err
		}
		r, err := l.find(number)
		if err != nil && number != 0 {
			return nil, err
		}
		return f.loadContent(ctx, all, r, without)
	}
	before, err := manifestOf(from)
	if err != nil {
		return nil, err
	}
	after, err := manifestOf(to)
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
	var wanted []blob
	for _, name := range names {
		wanted = append(wanted, before[name], after[name])
	}
	if err := f.load(ctx, all, wanted); err != nil {
		return nil, err
	}
	for _, name := range names {
		differences = append(differences, Difference{name, all[before[name]], all[after[name]]})
	}
	return differences, nil
}

// A baseline is a folder compared with its current release.
type baseline struct {
	log
	kvs   []*mvccpb.KeyValue
	blobs blobs

	subfolders plan.Subfolders // those with releases of their own; the manifests below exclude them
	foreign    manifest        // their content
	merge      *MergeBase

	live    manifest // the content of the folder
	current manifest // the content of the current release
	edited  manifest // current with the edits made outside a release; equal to live unless a write is unfinished
}

func (f Folder) readBaseline(ctx context.Context) (b baseline, err error) {
	if b.log, err = f.readLog(ctx); err != nil {
		return b, err
	}
	if b.kvs, _, err = f.read(ctx, f.Prefix); err != nil {
		return b, err
	}
	// The subfolders of a proposal's plan do not suffice: another one may have got a release since.
	if b.subfolders, err = f.Subfolders(ctx); err != nil {
		return b, err
	}
	b.blobs = blobs{}
	b.live, b.foreign = b.blobs.addFolder(f.Prefix, b.kvs, b.subfolders)
	b.edited = maps.Clone(b.live)
	if b.merge, err = f.loadMergeBase(ctx, b.blobs, b.log, b.subfolders); err != nil {
		return b, err
	}
	if b.current, err = f.loadContent(ctx, b.blobs, b.records[b.Current], b.subfolders); err != nil || len(b.Unwritten) == 0 {
		return b, err
	}
	previous, err := f.loadContent(ctx, b.blobs, b.records[b.records[b.Current].Previous], b.subfolders)
	for _, name := range differing(previous, b.current) {
		if b.live[name] == previous[name] {
			b.edited.set(name, b.current[name])
		}
	}
	return b, err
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
// current release. It is rejected after edits outside a release, because the user may mean to undo only those.
func (f Folder) PlanRollback(ctx context.Context, number int64) (p Proposal, err error) {
	b, err := f.readBaseline(ctx)
	if err != nil {
		return p, err
	}
	if b.rollout != nil {
		return p, f.errBusy(b.state)
	}
	if number == 0 {
		if number, err = b.rollbackTarget(); err != nil {
			return p, err
		}
	}
	r, err := b.find(number)
	if err != nil {
		return p, err
	}
	if r.Status != Released && r.Status != Drift {
		return p, conflictf("release %d was never promoted: its status is %s", number, r.Status)
	}
	return f.planRestore(ctx, b, r)
}

func (f Folder) planRestore(ctx context.Context, b baseline, r record) (Proposal, error) {
	p := Proposal{
		Revision: b.revision, Restores: r.Number, LeftOut: r.leftOut(b.subfolders),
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
	options := plan.ApplyOptions{Prune: true, Without: p.LeftOut, Except: map[string]bool{}}
	for name, value := range undone {
		content.set(name, value)
		b.merge.values.set(name, value) // the same document is an edit again, as it is outside the subfolders
		options.Except[name], p.Merge = true, b.merge
	}
	values, err := f.valuesOf(ctx, b.blobs, content)
	if err != nil {
		return p, err
	}
	planned, err := plan.Apply(folder.Document{Folder: folder.Of(values)}, f.targetOf(b.kvs), options)
	p.Changes = planned.Changes
	return p, err
}

// targetOf returns the keys of the folder for a plan.
func (f Folder) targetOf(kvs []*mvccpb.KeyValue) plan.Target {
	stored := make([]plan.Key, len(kvs))
	for i, pair := range kvs {
		stored[i] = plan.Key{Name: string(pair.Key), Value: pair.Value, Revision: pair.ModRevision, Lease: pair.Lease}
	}
	return plan.Target{Folder: plan.Folder{Prefix: f.Prefix, Keys: plan.List(stored)}}
}

func (b baseline) rollbackTarget() (int64, error) {
	previous, drift := b.records[b.Current].Previous, b.drift()
	switch {
	case b.Current != 0 && len(drift) > 0:
		choices := fmt.Sprintf("%d undoes only the edits", b.Current)
		if previous != 0 {
			choices += fmt.Sprintf(", and %d also undoes that release", previous)
		}
		return 0, conflictf("keys such as %.200q were edited after release %d, so name the release to restore: %s",
			drift[0], b.Current, choices)
	case previous == 0:
		return 0, kvstore.Errorf(http.StatusNotFound, "the folder has no earlier release")
	}
	return previous, nil
}

func conflictf(format string, args ...any) error {
	return kvstore.Errorf(http.StatusConflict, format, args...)
}
