package mvcc

import (
	"cmp"
	"iter"
	"slices"
)

// Version is a key from one revision until its next version.
type Version struct {
	Key      string
	Revision Revision
	Deleted  bool
	Pair     Pair // zero for a deletion
	Size     int  // size of the value in bytes
}

func (v View) version(r *record, x *version) Version {
	made := Version{Key: r.key(), Revision: x.main, Deleted: x.deleted}
	if !made.Deleted {
		made.Pair = v.store.pair(x, x.main) // a sweep may remove it although the view is newer
		made.Size = made.Pair.Size()
	}
	return made
}

// Versions yields the versions of a key, newest first, as far as they are not compacted.
func (v View) Versions(key []byte) iter.Seq[Version] {
	return func(yield func(Version) bool) {
		r := v.store.index.find(key)
		if r == nil {
			return
		}
		for x := v.store.visible(r, v.Revision); x != nil; x = v.store.undo.prev(x) {
			compacted := x.main <= v.Compacted
			if (compacted && x.deleted) || !yield(v.version(r, x)) || compacted {
				return
			}
		}
	}
}

// Deleted returns the deletions of keys in a span that do not exist at the revision of the view: the newest ones
// below a revision whose keys match, at most limit, newest first.
func (v View) Deleted(span Span, below Revision, limit int, matches func(key string) bool) []Version {
	var found []Version
	newest := func(a, b Version) int {
		return cmp.Or(cmp.Compare(b.Revision, a.Revision), cmp.Compare(a.Key, b.Key))
	}
	v.records(span, "", func(r *record) bool {
		if x := v.store.visible(r, v.Revision); x != nil && x.deleted && x.main > v.Compacted && x.main < below && matches(r.key()) {
			found = append(found, v.version(r, x))
			if len(found) >= 2*limit {
				slices.SortFunc(found, newest)
				found = found[:limit]
			}
		}
		return true
	})
	slices.SortFunc(found, newest)
	return found[:min(len(found), limit)]
}

// Difference is a key with its versions at two revisions. A zero Version stands for a key that did not exist.
type Difference struct {
	Key      string
	From, To Version
}

// Differences calls visit for the keys of a span after a given one, in order, with their versions at the revision from
// and at that of the view. The versions of a key that is the same at both have the same revision. from must not be
// compacted.
func (v View) Differences(span Span, after string, from Revision, visit func(*Difference) bool) {
	alive := func(r *record, at Revision) (made Version) {
		if x := v.store.alive(r, at); x != nil {
			made = v.version(r, x)
		}
		return made
	}
	v.records(span, after, func(r *record) bool {
		d := Difference{r.key(), alive(r, from), alive(r, v.Revision)}
		return visit(&d)
	})
}

// records calls visit for the records in a span after a given key, including those of deleted keys.
func (v View) records(span Span, after string, visit func(*record) bool) {
	if v.root == nil {
		return
	}
	from := string(span.Key)
	if after != "" {
		from = max(from, after+"\x00")
	}
	ascend(v.root, from, func(r *record) bool {
		return span.Contains([]byte(r.key())) && visit(r)
	})
}
