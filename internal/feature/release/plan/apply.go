package plan

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// Target is the folder to which a document is applied.
type Target struct {
	Folder
	Revision int64 // the revision at which Keys are read
	Lineage  lineage.Lineage

	// KeysAt returns the keys at an earlier revision; their values are not used.
	KeysAt func(revision int64) Keys
}

// ApplyOptions modify Apply.
type ApplyOptions struct {
	Prune bool // delete the keys that the document does not have
	Trim  bool // ignore the final newline of a value, unless the stored value has one
	Force bool // the caller ignores conflicts, so keys that were deleted since the export need not be marked
	TTLs  TTLs

	Without release.Subfolders // their keys are neither written nor deleted
	Except  map[string]bool    // the names to which Without does not apply
}

// Applied is the plan for a document.
type Applied struct {
	Plan
	Kept     int // stored keys that the document does not have, and that stay
	Unread   int // stored keys that stay because their files were skipped
	Newlines int // values that differ only by a final newline

	// LeftOutDiffers is true if the document differs from the folder within ApplyOptions.Without.
	LeftOutDiffers bool

	// Base is the revision of the target at which the document was exported, or 0 if the document is not known to be
	// an export of this folder and cluster.
	Base int64

	// Leases has the TTL of each lease that the changes name. Before the first write, the caller must replace those
	// that no longer exist; see ReplaceLeases.
	Leases map[int64]int64

	// Malformed lists new values that are not valid in the format that their key's extension names.
	Malformed []Malformed
}

// Malformed is a value with a syntax error.
type Malformed struct {
	Key string
	Err error
}

// malformedMax is the number of syntax errors that a plan reports.
const malformedMax = 10

// Apply plans the changes that make a folder equal to a document. With Trim, it modifies the values in doc.
//
// Keys with a lease or a TTL are never deleted, nor are those of the files that the document has skipped. A key keeps its lease
// when it is written.
//
// An empty mapping says only that its name exists. It creates an empty key unless that name remains in use as a key or
// as a folder, and it empties a stored value only with Prune.
func Apply(doc folder.Document, t Target, o ApplyOptions) (*Applied, error) {
	p := &Applied{Leases: map[int64]int64{}}
	p.Base = p.base(doc, t)
	var deletions []Change
	var written tally // keys with a TTL
	var internal tally
	occupied := map[string]bool{} // the keys of empty mappings that have other keys below them
	unvisited := len(doc.Keys)
	err := Join(keysOf(doc), t.Folder, func(name string, inDoc, stored Key) {
		spared := stored.Expires && o.TTLs == SkipTTLs
		want := doc.Keys[name]
		if o.Trim && inDoc.Exists() && !bytes.HasSuffix(stored.Value, []byte("\n")) {
			want.Value = TrimNewline(want.Value)
			doc.Keys[name] = want
		}
		// The document has no value for a stored key if it lacks the name, or has an empty mapping there.
		surplus := !inDoc.Exists() || (doc.IsEmptyMapping(name) && len(stored.Value) > 0)
		kept := surplus && !o.Prune && !doc.Replaces(name)
		equal := inDoc.Exists() && stored.Exists() && bytes.Equal(want.Value, stored.Value)
		switch {
		case IsInternal(t.Prefix+name, t.Prefix):
			internal.addIf(!kept && !equal, t.Prefix+name)
		case o.Without.Contain(name) && !o.Except[name]:
			p.LeftOutDiffers = p.LeftOutDiffers || !(kept || equal)
		case surplus && doc.Skips(name):
			p.Unread++
		case kept:
			p.Kept++
		case surplus && stored.Owned():
			p.skip(stored.Expires)
		case !inDoc.Exists():
			deletions = append(deletions, remove(stored))
			return
		case equal && (want.Lease == 0 || stored.Lease != 0):
		case spared:
			p.skip(true)
		default:
			if p.Changes == nil { // growing the slice would double the peak memory of a large folder
				p.Changes = make([]Change, 0, unvisited)
			}
			written.addIf(stored.Expires, stored.Name)
			p.write(t.Prefix+name, want, stored)
		}
		if inDoc.Exists() {
			unvisited--
		}
		for i := range len(name) {
			if name[i] == '/' && doc.IsEmptyMapping(name[:i]) {
				occupied[t.Prefix+name[:i]] = true
			}
		}
	})
	p.Changes = slices.DeleteFunc(p.Changes, func(c Change) bool { return c.Revision == 0 && occupied[c.Key] })
	p.warnAbout(written, losesTTL)
	p.warnAbout(internal, sparesInternal)
	if err == nil && !o.Force {
		err = p.markDeleted(t)
	}
	p.Changes = append(p.Changes, deletions...)
	for i := range p.Changes {
		if c := &p.Changes[i]; p.Base != 0 && c.Revision > p.Base {
			c.Conflict = Stale
		}
	}
	return p, err
}

// keysOf returns the names in a document, as keys without values.
func keysOf(doc folder.Document) Folder {
	return Folder{Keys: func(yield func(Key, error) bool) {
		for _, name := range doc.Names() {
			if !yield(Key{Name: name, Revision: 1}, nil) {
				return
			}
		}
	}}
}

func (p *Applied) write(key string, want folder.Entry, stored Key) {
	c := put(key, want.Value, stored)
	c.Lease, c.KeepLease = want.Lease, want.Lease == 0 && stored.Lease != 0
	p.Changes = append(p.Changes, c)
	if want.Lease != 0 {
		p.Leases[want.Lease] = max(want.TTL, 1)
	}
	if line, ended := bytes.CutSuffix(want.Value, []byte("\n")); ended && len(line) > 0 && bytes.Equal(line, stored.Value) {
		p.Newlines++
	}
	if format, known := folder.SyntaxOf(key); known && len(p.Malformed) < malformedMax {
		if err := folder.CheckSyntax(want.Value, format); err != nil {
			p.Malformed = append(p.Malformed, Malformed{key, err})
		}
	}
}

// base returns the value for Applied.Base, and warns if the revision of the document cannot be used.
func (p *Applied) base(doc folder.Document, t Target) int64 {
	revision := doc.Revision
	exported, _ := lineage.ParseID(doc.History) // package folder accepts only valid IDs
	shared, related := t.Lineage.Shares(exported)
	if related { // after a restore to an earlier revision, all later changes are new to the export
		revision = min(revision, shared)
	}
	switch {
	case revision == 0:
	case doc.Origin != "" && doc.Origin != folder.PrintableLine(t.Prefix):
		p.warnf("this is an export of %s, so recent changes below %s are not detected", doc.Origin, t.Prefix)
	case !related && exported.Differs(t.Lineage.ID):
		p.warnf("the export is of another cluster, so its revision does not show which keys were changed here since")
	case revision > t.Revision:
		p.warnf("the export has revision %d and this cluster only %d, so recent changes are not detected",
			revision, t.Revision)
	case doc.Origin == "" && t.wasEmpty(revision): // a JSON export does not name its folder
		p.warnf("there were no keys below %s at revision %d, so this is not an export of that folder, and recent "+
			"changes are not detected", t.Prefix, revision)
	default:
		return revision
	}
	return 0
}

// wasEmpty reports whether the folder is known to have had no keys at a revision.
func (t Target) wasEmpty(revision int64) bool {
	for range t.KeysAt(revision) { // a key, or an error
		return false
	}
	return true
}

// markDeleted marks the writes of keys that existed at the time of the export and were deleted since. After a
// compaction, that may be true of any key that it creates. The changes must be sorted.
func (p *Applied) markDeleted(t Target) error {
	creates := func(c Change) bool { return c.Revision == 0 }
	if !slices.ContainsFunc(p.Changes, creates) || p.Base == 0 || p.Base == t.Revision {
		return nil
	}
	for old, err := range t.KeysAt(p.Base) {
		if errors.Is(err, ErrCompacted) {
			for i, c := range p.Changes {
				if creates(c) {
					p.Changes[i].Conflict = Unchecked
				}
			}
			return nil
		} else if err != nil {
			return err
		}
		byKey := func(c Change, key string) int { return strings.Compare(c.Key, key) }
		if i, found := slices.BinarySearchFunc(p.Changes, old.Name, byKey); found && creates(p.Changes[i]) {
			p.Changes[i].Conflict = Stale
		}
	}
	return nil
}

// ReplaceLeases calls resolve for each of p.Leases, and attaches its keys to the lease that resolve returns: the same
// one if it still exists, otherwise a new one with that TTL.
func (p *Applied) ReplaceLeases(resolve func(id, ttl int64) (int64, error)) (err error) {
	replaced := map[int64]int64{0: 0}
	for i := range p.Changes {
		c := &p.Changes[i]
		if _, known := replaced[c.Lease]; !known {
			if replaced[c.Lease], err = resolve(c.Lease, p.Leases[c.Lease]); err != nil {
				return err
			}
		}
		c.Lease = replaced[c.Lease]
	}
	return nil
}

// Drift returns the number of keys that others have changed since the revision base in a way that the document does
// not show. If it is 0, the document may take the revision of now.
func Drift(doc folder.Document, base int64, now Folder) (n int, err error) {
	err = Join(keysOf(doc), now, func(name string, inDoc, stored Key) {
		if IsInternal(now.Prefix+name, now.Prefix) {
			return
		}
		same := inDoc.Exists() && bytes.Equal(doc.Keys[name].Value, stored.Value)
		if !stored.Exists() || (stored.Revision > base && !same) {
			n++
		}
	})
	return n, err
}

// TrimNewline removes the final newline of a text. Binary values are returned unchanged.
func TrimNewline(value []byte) []byte {
	line, ended := bytes.CutSuffix(value, []byte("\n"))
	if !ended || !utf8.Valid(line) || bytes.IndexByte(line, 0) >= 0 {
		return value
	}
	return bytes.TrimSuffix(line, []byte("\r"))
}
