package mvcc

import (
	"math"
	"sort"
	"strings"
)

// Level lists the direct children of a folder: keys and subfolders. A folder is a key prefix that ends with a slash.
// Building a level searches the tree for each subfolder but not for individual keys, so a million sibling keys take as
// long as one.
//
// A level keeps the index of its revision in memory.
type Level struct {
	Revision Revision
	Keys     int // number of keys below the folder, at any depth

	view  View
	root  node
	runs  []run
	total int // number of entries
}

// run is one entry that is a folder, or several that are keys.
type run struct {
	entry  int    // number of entries before it
	rank   int    // rank of its first key in the tree
	keys   int    // number of keys that it covers
	folder string // "" for keys
}

// LevelEntry is a key or a folder.
type LevelEntry struct {
	Key    string // the key, or a folder's prefix including the final slash
	Folder bool
	Keys   int  // number of keys below it; set only for a folder
	Pair   Pair // set only for a key
}

// Level lists the contents of a folder, restricted to spans. The folder is empty or ends with a slash. The spans must
// be sorted and must not overlap.
func (v View) Level(folder string, spans []Span) (*Level, error) {
	return v.level(folder, spans, (*Level).add)
}

// Below returns the keys that begin with a prefix, at any depth, as a level without folders.
func (v View) Below(prefix string, spans []Span) (*Level, error) {
	return v.level(prefix, spans, (*Level).addKeys)
}

func (v View) level(folder string, spans []Span, add func(l *Level, folder, from, to string)) (*Level, error) {
	l := &Level{Revision: v.Revision, view: v}
	root, known := v.rootAt(v.Revision)
	if !known {
		root = v.rebuild(folder)
	}
	l.root = root
	for _, s := range spans {
		if from, to, some := s.below(folder); some && root != nil {
			add(l, folder, from, to)
		}
	}
	if v.Overtaken() {
		return nil, ErrOvertaken
	}
	return l, nil
}

// Below returns the part of a span whose keys begin with a prefix, or false if there is none.
func (s Span) Below(prefix string) (part Span, some bool) {
	from, to, some := s.below(prefix)
	if to == "" {
		to = "\x00"
	}
	return Span{[]byte(from), []byte(to)}, some
}

// below returns the part as [from, to), where to is "" if it has no end.
func (s Span) below(prefix string) (from, to string, some bool) {
	from, to = max(string(s.Key), prefix), prefixEnd(prefix)
	end := string(s.End)
	if s.one() {
		end = string(s.Key) + "\x00"
	}
	if !s.open() && (to == "" || end < to) {
		to = end
	}
	return from, to, to == "" || from < to
}

// prefixEnd returns the first key after all keys that begin with a prefix, or "" if there is none.
func prefixEnd(prefix string) string {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < math.MaxUint8 {
			return prefix[:i] + string([]byte{prefix[i] + 1})
		}
	}
	return ""
}

// rankOf returns the number of keys before a key, or of all if it is "".
func rankOf(root node, end string) int {
	if end == "" {
		return root.live()
	}
	return rank(root, end)
}

// add adds the keys in [from, to).
func (l *Level) add(folder, from, to string) {
	depth := depthOf(folder)
	at, last := rank(l.root, from), rankOf(l.root, to)
	l.Keys += last - at
	for at < last {
		next := deeper(l.root, from, to, depth)
		if next == nil || (to != "" && next.key() >= to) {
			break
		}
		if n := rank(l.root, next.key()) - at; n > 0 {
			l.append(run{rank: at, keys: n})
			at += n
		}
		below := next.key()[:len(folder)+strings.IndexByte(next.key()[len(folder):], '/')+1]
		end := prefixEnd(below)
		if to != "" && to < end {
			end = to
		}
		n := rankOf(l.root, end) - at
		l.append(run{rank: at, keys: n, folder: below})
		at += n
		from = end
	}
	if at < last {
		l.append(run{rank: at, keys: last - at})
	}
}

// addKeys adds the keys in [from, to) without looking for folders.
func (l *Level) addKeys(_, from, to string) {
	at := rank(l.root, from)
	if n := rankOf(l.root, to) - at; n > 0 {
		l.Keys += n
		l.append(run{rank: at, keys: n})
	}
}

func (l *Level) append(r run) {
	if n := len(l.runs); n > 0 && r.folder != "" && l.runs[n-1].folder == r.folder { // in several spans
		l.runs[n-1].keys += r.keys
		return
	}
	r.entry = l.total
	l.runs = append(l.runs, r)
	if r.folder != "" {
		l.total++
	} else {
		l.total += r.keys
	}
}

// Len returns the number of entries.
func (l *Level) Len() int { return l.total }

// Page returns at most limit entries from a position on.
func (l *Level) Page(offset, limit int) ([]LevelEntry, error) {
	limit = min(limit, l.total-offset)
	if limit <= 0 {
		return nil, nil
	}
	entries := make([]LevelEntry, 0, limit)
	first := sort.Search(len(l.runs), func(i int) bool { return l.runs[i].entry > offset }) - 1
	for _, r := range l.runs[first:] {
		if len(entries) == limit {
			break
		}
		if r.folder != "" {
			entries = append(entries, LevelEntry{Key: r.folder, Folder: true, Keys: r.keys})
			continue
		}
		skip := max(0, offset-r.entry)
		take := min(r.keys-skip, limit-len(entries))
		keys := spanKeys{view: l.view, at: l.Revision, ranked: true, root: l.root, first: r.rank + skip, n: take}
		keys.each(func(r *record, x *version) bool {
			entries = append(entries, LevelEntry{Key: r.key(), Pair: l.view.store.pair(x, l.Revision)})
			return true
		})
	}
	if l.view.Overtaken() {
		return nil, ErrOvertaken
	}
	return entries, nil
}

// Find returns the position of a key or folder, or of the entry that follows where it would stand.
func (l *Level) Find(key string) int {
	if l.root == nil {
		return 0
	}
	at := rank(l.root, key)
	i := sort.Search(len(l.runs), func(i int) bool { return l.runs[i].rank+l.runs[i].keys > at })
	switch {
	case i == len(l.runs):
		return l.total
	case l.runs[i].folder != "":
		return l.runs[i].entry
	}
	return l.runs[i].entry + max(0, at-l.runs[i].rank)
}

// rebuiltRoot is a root that contains the keys with a prefix as they were at a revision.
type rebuiltRoot struct {
	prefix string
	at     Revision
	root   node
}

// bytesPerRecord is the memory of a rebuilt root, divided by the number of its records.
const bytesPerRecord = 12

// rebuild returns a root that contains the keys with a prefix as they were at the revision of the view. The last one is
// kept, unless it is large, because clients read a list page by page.
func (v View) rebuild(prefix string) node {
	if last := v.store.rebuilt.Load(); last != nil && last.at == v.Revision && strings.HasPrefix(prefix, last.prefix) {
		return last.root
	}
	span := Span{[]byte(prefix), []byte{0}}
	if end := prefixEnd(prefix); end != "" {
		span.End = []byte(end)
	}
	var records []*record
	spanKeys{view: v, span: span, at: v.Revision}.each(func(r *record, _ *version) bool {
		records = append(records, r)
		return true
	})
	var t tree
	t.build(records, func(*record) bool { return true })
	if int64(len(records))*bytesPerRecord <= v.store.options.HistoryCacheBytes {
		v.store.rebuilt.Store(&rebuiltRoot{prefix, v.Revision, t.root})
	}
	return t.root
}
