package publisher

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// A subfolder with releases of its own can have two writers: its own releases, and the document of an outer folder. If that
// document always won, its next release would undo a hotfix of the subfolder. If it never won, a pipeline would ignore the
// edits of its users. So the two are merged as in version control: each outer release records what its document contained for
// the subfolders, and the next one writes only the keys whose values in the document have changed since.

// A MergeBase is what the documents of a folder have last contained for its subfolders with releases.
type MergeBase struct {
	subfolders release.Subfolders
	values     release.Manifest

	// uncertain are the subfolders for which the last document is not known, because there is no release yet, or because an
	// earlier version has made it. Their values are from an older release, if any.
	uncertain release.Subfolders
}

// loadMergeBase returns the base of a release for some subfolders.
func (f Folder) loadMergeBase(ctx context.Context, all release.Blobs, l release.Log, of int64, subfolders release.Subfolders) (*MergeBase, error) {
	base := &MergeBase{subfolders: subfolders, values: release.Manifest{}}
	if of == 0 {
		base.uncertain = subfolders
	}
	wanted, next := subfolders, of
	for _, number := range l.Numbers() {
		if number != next || len(wanted) == 0 {
			continue
		}
		r := l.Records[number]
		values, uncertain, err := f.loadDocument(ctx, all, r)
		if err != nil {
			return nil, err
		}
		for name, value := range values {
			if subfolders.Contain(name) && wanted.Contain(name) && !base.values[name].Exists() {
				base.values[name] = value
			}
		}
		if number == of {
			base.uncertain = uncertain
		}
		wanted, next = uncertain, r.Previous
	}
	return base, nil
}

// loadDocument returns what is known of the document of a release, and the subfolders for which that may be outdated. For the
// keys that the release includes, its content stands for the document.
func (f Folder) loadDocument(ctx context.Context, all release.Blobs, r release.Record) (values release.Manifest, uncertain release.Subfolders, err error) {
	if values, err = f.loadContent(ctx, all, r, nil); err != nil || r.Merge == nil {
		return values, r.LeftOut(nil), err
	}
	recorded, err := f.LoadManifest(ctx, all, r.Merge.Base)
	covered := release.DecodeSubfolders(r.Merge.Subfolders)
	if errors.Is(err, release.ErrMissing) {
		return values, r.LeftOut(covered), nil
	}
	maps.DeleteFunc(values, func(name string, _ release.Blob) bool { return covered.Contain(name) })
	maps.Copy(values, recorded)
	unrecorded := slices.DeleteFunc(r.LeftOut(nil), covered.Contain) // they got their first release after the plan
	return values, release.Outermost(append(unrecorded, release.DecodeSubfolders(r.Merge.Uncertain)...)), err
}

// record adds the pages of a base.
func (base *MergeBase) record(all release.Blobs) *release.MergeRecord {
	return &release.MergeRecord{
		Subfolders: release.EncodeSubfolders(base.subfolders), Base: all.AddPages(base.values), Uncertain: release.EncodeSubfolders(base.uncertain),
	}
}

// MergeError reports a key that differs from a document, if it is not known which of the two has changed.
type MergeError struct{ Key string }

func (e *MergeError) Error() string {
	return fmt.Sprintf("the key %.200q differs from the document, but its subfolder has releases of its own, and no release "+
		"of this folder shows which value is newer", e.Key)
}

// Merged is the plan of a release for a document. LeftOut and Merge belong in its Proposal.
type Merged struct {
	*plan.Applied
	LeftOut release.Subfolders
	Merge   *MergeBase
}

// PlanDocument is plan.Apply for a release. In subfolders with releases of their own, it plans only the edits of the document
// since the current release (RO9). It returns a *MergeError if it cannot identify them.
func (f Folder) PlanDocument(ctx context.Context, doc folder.Document, t plan.Target, o plan.ApplyOptions) (m Merged, err error) {
	if m.LeftOut, err = f.Subfolders(ctx); err != nil {
		return m, err
	}
	if m.Applied, err = plan.Apply(doc, t, o); err != nil || len(m.LeftOut) == 0 {
		return m, err
	}
	l, err := f.ReadLog(ctx)
	if err != nil {
		return m, err
	}
	all := release.Blobs{}
	merge := merger{prefix: f.Prefix, doc: doc, options: o, exported: m.Base, subfolders: mentioned(doc, m.LeftOut)}
	if merge.base, err = f.loadMergeBase(ctx, all, l, l.Current, m.LeftOut); err != nil {
		return m, err
	}
	if merge.reverted, err = f.loadReverted(ctx, all, l, merge.base); err != nil {
		return m, err
	}
	if merge.listed, err = f.LoadManifest(ctx, all, l.Records[l.Current].Pages); err != nil {
		return m, err
	}
	if o.Except, err = merge.edits(m.Changes); err != nil {
		return m, err
	}
	m.Merge = merge.nextBase()

	// Filtering the changes would leave the warnings and counts of the keys that are left out.
	o.Without, o.Trim = m.LeftOut, false // the document is already trimmed
	m.Applied, err = plan.Apply(doc, t, o)
	return m, err
}

// mentioned returns the subfolders for which a document has keys. A document without any has handed the subfolder over to its
// own releases, which is not a request to empty it.
func mentioned(doc folder.Document, subfolders release.Subfolders) release.Subfolders {
	names := doc.Names()
	return slices.DeleteFunc(slices.Clone(subfolders), func(subfolder string) bool {
		i, _ := slices.BinarySearch(names, subfolder)
		return i == len(names) || !release.Subfolders{subfolder}.Contain(names[i])
	})
}

// A merger finds the edits of one document within some subfolders.
type merger struct {
	prefix     string
	doc        folder.Document
	options    plan.ApplyOptions
	exported   int64 // the revision of the document, or 0
	subfolders release.Subfolders
	base       *MergeBase
	reverted   release.Manifest // see loadReverted
	listed     release.Manifest // the content of the store at the current release
}

// edits returns the names of those differences from the store that are edits of the document.
func (m merger) edits(differences []plan.Change) (map[string]bool, error) {
	units, names := map[string]bool{}, map[string]bool{}
	for _, c := range differences {
		if isEdit, err := m.isEdit(c); err != nil {
			return nil, err
		} else if isEdit {
			units[m.unitOf(c.Key[len(m.prefix):])] = true
		}
	}
	for _, c := range differences {
		if name := c.Key[len(m.prefix):]; units[m.unitOf(name)] {
			names[name] = true
		}
	}
	return names, nil
}

// unitOf returns the outermost list that contains a name, or else the name. Merging the elements of a list could leave gaps.
func (m merger) unitOf(name string) string {
	for i := range len(name) {
		if name[i] == '/' && m.doc.Replaces(name[:i]) {
			return name[:i]
		}
	}
	return name
}

func (m merger) isEdit(c plan.Change) (bool, error) {
	name := c.Key[len(m.prefix):]
	var stored release.Blob
	if c.Revision != 0 {
		stored = release.BlobOf(c.Before)
	}
	reverted, isReverted := m.reverted[name]
	switch {
	case !m.subfolders.Contain(name):
		return false, nil
	case stored.Exists() && c.Revision <= m.exported: // the export has contained the stored value
		return true, nil
	case m.proposes(c, m.base.values[name]), isReverted && m.proposes(c, reverted):
		return false, nil
	case !m.base.uncertain.Contain(name):
		return true, nil
	case m.proposes(c, m.listed[name]): // the document has agreed with the store at the current release
		return false, nil
	case stored == m.base.values[name]: // the subfolder has not changed the key, or has rolled that back
		return true, nil
	}
	return false, &MergeError{c.Key}
}

// proposes reports whether a change results in a value. Whether Trim removes a newline depends on the stored value, so that
// newline is not an edit.
func (m merger) proposes(c plan.Change, value release.Blob) bool {
	if c.Delete {
		return !value.Exists()
	}
	forms := [][]byte{c.Value}
	if m.options.Trim {
		forms = append(forms, plan.TrimNewline(c.Value), slices.Concat(c.Value, []byte("\n")), slices.Concat(c.Value, []byte("\r\n")))
	}
	return slices.ContainsFunc(forms, func(form []byte) bool { return release.BlobOf(form) == value })
}

// nextBase returns the base after the document. It keeps the names that the document leaves alone, since several documents may
// each describe a part of the folder.
func (m merger) nextBase() *MergeBase {
	values := maps.Clone(m.base.values)
	maps.DeleteFunc(values, func(name string, _ release.Blob) bool {
		return m.subfolders.Contain(name) && (m.options.Prune || m.doc.Replaces(name)) && !m.doc.Skips(name)
	})
	for name, entry := range m.doc.Keys {
		if m.subfolders.Contain(name) {
			values[name] = release.BlobOf(entry.Value)
		}
	}
	return &MergeBase{m.base.subfolders, values, slices.DeleteFunc(slices.Clone(m.base.uncertain), m.subfolders.Contain)}
}

// loadWrites returns the former values of the keys that a release writes in subfolders, if they are known, and a manifest that
// includes their new values.
func (f Folder) loadWrites(ctx context.Context, all release.Blobs, r release.Record) (replaced, written release.Manifest, err error) {
	if r.Merge == nil || len(r.Merge.Replaced) == 0 {
		return nil, nil, nil
	}
	if replaced, err = f.LoadManifest(ctx, all, r.Merge.Replaced); errors.Is(err, release.ErrMissing) {
		return nil, nil, nil
	} else if err != nil {
		return nil, nil, err
	}
	written, err = f.LoadManifest(ctx, all, r.Pages)
	return replaced, written, err
}

// loadEarlyWrites returns the values before and after the releases since older, up to newer, for the keys that they have changed
// in subfolders that had no releases yet. Those keys were part of their content, so no MergeRecord lists them.
func (f Folder) loadEarlyWrites(ctx context.Context, all release.Blobs, l release.Log, older, newer int64, subfolders release.Subfolders) (before, after release.Manifest, _ error) {
	before, after = release.Manifest{}, release.Manifest{}
	for r := l.Records[newer]; r.Number > older && r.Previous < r.Number; r = l.Records[r.Previous] {
		previous, isRetained := l.Records[r.Previous]
		without := r.LeftOut(previous.LeftOut(nil))
		if !isRetained || len(slices.DeleteFunc(slices.Clone(subfolders), without.Contain)) == 0 {
			continue
		}
		replaced, err := f.loadContent(ctx, all, previous, without)
		if err != nil {
			return nil, nil, err
		}
		written, err := f.loadContent(ctx, all, r, without)
		if err != nil {
			return nil, nil, err
		}
		for _, name := range differing(replaced, written) {
			if !subfolders.Contain(name) {
				continue
			}
			if _, hasNewer := after[name]; !hasNewer {
				after[name] = written[name]
			}
			before[name] = replaced[name]
		}
	}
	return before, after, nil
}

// addWrites adds to the contents of two releases what the newer one and its predecessors since the older one have written
// in subfolders.
func (f Folder) addWrites(ctx context.Context, all release.Blobs, l release.Log, older, newer int64, subfolders release.Subfolders, before, after release.Manifest) error {
	seen, next := map[string]bool{}, newer
	addOlder := func(replaced, written release.Manifest) {
		for name, value := range replaced {
			before.Set(name, value)
			if !seen[name] {
				after.Set(name, written[name])
			}
			seen[name] = true
		}
	}
	for _, number := range l.Numbers() {
		if number != next || number <= older {
			continue
		}
		next = l.Records[number].Previous
		replaced, written, err := f.loadWrites(ctx, all, l.Records[number])
		if err != nil {
			return err
		}
		addOlder(replaced, written)
	}
	replaced, written, err := f.loadEarlyWrites(ctx, all, l, older, newer, subfolders)
	addOlder(replaced, written)
	return err
}

// undoMerges returns the changes in subfolders that belong to a rollback to a release: it undoes what later releases have written
// there, unless the key has changed again since. A rollback to an unfinished release completes its writes instead.
func (f Folder) undoMerges(ctx context.Context, b baseline, to int64) (release.Manifest, error) {
	content := maps.Clone(b.foreign)
	for _, number := range b.Numbers() {
		r, completes := b.Records[number], number == to && to == b.Current && len(b.Unwritten) > 0
		if r.Status != release.Released || (number <= to && !completes) {
			continue
		}
		replaced, written, err := f.loadWrites(ctx, b.blobs, r)
		if err != nil {
			return nil, err
		}
		from, into := written, replaced
		if completes {
			from, into = replaced, written
		}
		for name := range replaced {
			if b.subfolders.Contain(name) && content[name] == from[name] {
				content.Set(name, into[name])
			}
		}
	}
	if err := f.undoEarlyWrites(ctx, b, to, content); err != nil {
		return nil, err
	}
	changes := release.Manifest{}
	for _, name := range differing(b.foreign, content) {
		changes[name] = content[name]
	}
	return changes, nil
}

// restoreMergeBase returns the base after a rollback to a release, or nil if that undoes nothing in subfolders. The keys that it undoes
// get the values of that release's document, which may be older than a hotfix that the rollback restores. That document then edits
// nothing, and the one that was rolled back is an edit again, as it is outside the subfolders.
func (f Folder) restoreMergeBase(ctx context.Context, b baseline, to int64, undone release.Manifest) (*MergeBase, error) {
	if len(undone) == 0 {
		return nil, nil
	}
	older, err := f.loadMergeBase(ctx, b.blobs, b.Log, to, b.subfolders)
	if err != nil {
		return nil, err
	}
	for name, value := range undone {
		if !older.uncertain.Contain(name) {
			value = older.values[name]
		}
		b.merge.values.Set(name, value)
	}
	return b.merge, nil
}

// loadReverted returns nil unless the current release is a rollback. That has left the keys alone that a subfolder has changed again,
// so their base is still the document that was rolled back. The result has their values in the restored document. A pipeline may
// apply either one next, and neither must undo the subfolder's change.
func (f Folder) loadReverted(ctx context.Context, all release.Blobs, l release.Log, base *MergeBase) (release.Manifest, error) {
	r := l.Records[l.Current]
	if _, isRetained := l.Records[r.Restores]; !isRetained {
		return nil, nil
	}
	restored, errRestored := f.loadMergeBase(ctx, all, l, r.Restores, base.subfolders)
	removed, errRemoved := f.loadMergeBase(ctx, all, l, r.Previous, base.subfolders)
	if err := errors.Join(errRestored, errRemoved); err != nil {
		return nil, err
	}
	reverted := release.Manifest{}
	for _, name := range differing(restored.values, removed.values) {
		if base.values[name] == removed.values[name] && !restored.uncertain.Contain(name) {
			reverted[name] = restored.values[name]
		}
	}
	return reverted, nil
}

// undoEarlyWrites undoes the result of loadEarlyWrites in the content of the subfolders. Those keys are part of the release to
// which the folder returns, so it fails if it could restore one only by undoing a later change of its subfolder.
func (f Folder) undoEarlyWrites(ctx context.Context, b baseline, to int64, content release.Manifest) error {
	before, after, err := f.loadEarlyWrites(ctx, b.blobs, b.Log, to, b.Current, b.subfolders)
	for _, name := range differing(before, after) {
		if content[name] != after[name] && content[name] != before[name] {
			return conflictf("the key %.200q has changed since release %d, and its subfolder, which now has releases of its own, "+
				"has changed it again: roll the subfolder back first, or apply the earlier values of the other keys", f.Prefix+name, to)
		}
		content.Set(name, before[name])
	}
	return err
}
