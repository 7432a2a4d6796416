package render

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"text/template"

	"github.com/kvorum/kvorum/internal/feature/release/folder"
)

// tree is the keys as confd's functions see them: each name is a clean path that begins with a slash.
type tree struct {
	index func() *index

	// exact is set for resource files, whose output must equal confd's. There, a name that is not a clean path
	// matches no key, and ls "/" lists no folders.
	exact bool
}

// entry is a key that prints as in confd, with two fields.
type entry struct{ Key, Value string }

// Name returns the last part of the key, like the field of Pair.
func (e entry) Name() string { return path.Base(e.Key) }

// matches is the result of gets. As in confd, it has its own type, which reverse leaves unchanged.
type matches []entry

func rooted(name string) string { return path.Join("/", name) }

func confdFuncs(in Input, exact bool) template.FuncMap {
	f := in.Keys
	t := tree{exact: exact, index: sync.OnceValue(func() *index {
		x := &index{keys: make(map[string]folder.Entry, len(f.Keys)), onAccess: in.OnKeyAccess}
		for _, name := range f.Names() { // in order, so that the same key wins if two have one path
			if e := f.Keys[name]; !isMarker(name) || len(e.Value) > 0 {
				x.keys[rooted(name)] = e
			}
		}
		return x
	})}
	return template.FuncMap{
		"exists": t.exists, "get": t.get, "getv": t.getv, "gets": t.gets, "getvs": t.getvs,
		"ls":    func(dir string) []string { return t.children(dir, false) },
		"lsdir": func(dir string) []string { return t.children(dir, true) },
		"split": strings.Split, "join": strings.Join,
		"sortKVByLength": func(list []entry) []entry { return byLength(list, func(e entry) string { return e.Key }) },
	}
}

func (t tree) exists(name string) bool {
	_, exists := t.index().value(rooted(name))
	return exists && (!t.exact || name == rooted(name))
}

func (t tree) get(name string) (entry, error) {
	value, exists := t.index().value(rooted(name))
	if !exists {
		return entry{}, fmt.Errorf("there is no key %q", name)
	}
	return entry{rooted(name), value}, nil
}

func (t tree) getv(name string, otherwise ...string) (string, error) {
	if len(otherwise) > 0 && !t.exists(name) {
		return otherwise[0], nil
	}
	e, err := t.get(name)
	return e.Value, err
}

// gets returns the keys that match a pattern of path.Match, sorted by name.
func (t tree) gets(pattern string) (all matches, err error) {
	if _, err := path.Match(pattern, ""); err != nil {
		return nil, fmt.Errorf("%q: %w", pattern, err)
	}
	fixed := pattern
	if i := strings.IndexAny(pattern, `*?[\`); i >= 0 {
		fixed = pattern[:i]
	}
	for _, name := range t.index().below(fixed) {
		if ok, _ := path.Match(pattern, name); ok {
			value, _ := t.index().value(name)
			all = append(all, entry{name, value})
		}
	}
	return all, nil
}

// getvs returns the values of gets, sorted by value.
func (t tree) getvs(pattern string) (values []string, err error) {
	pairs, err := t.gets(pattern)
	for _, p := range pairs {
		values = append(values, p.Value)
	}
	slices.Sort(values)
	return values, err
}

// children returns the names one level below a path. Like ls(1), it lists a key under its own path.
func (t tree) children(dir string, foldersOnly bool) (names []string) {
	if !foldersOnly && !strings.HasSuffix(dir, "/") && t.exists(dir) {
		names = append(names, path.Base(dir))
	}
	prefix := strings.TrimSuffix(rooted(dir), "/") + "/"
	for _, name := range t.index().below(prefix) {
		child, _, isFolder := strings.Cut(name[len(prefix):], "/")
		if t.exact && dir == "/" && isFolder && !foldersOnly {
			continue
		}
		if child != "" && (isFolder || !foldersOnly) {
			names = append(names, child)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
