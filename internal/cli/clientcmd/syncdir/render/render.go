// Package render executes the templates of sync.
//
// There are two dialects. The native one reads keys with key, keyOr and keys, and the other with confd's functions.
// They share all other functions, except that split and join take their arguments in opposite orders, and that only
// the native dialect rejects a missing field of a JSON object.
package render

import (
	"bytes"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"text/template"

	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/readonce"
)

// Input is what a template can read.
type Input struct {
	Keys    folder.Folder // by name, without Keys.Prefix
	Service func(name string, tags ...string) ([]services.Instance, error)

	// OnKeyAccess, if not nil, is called whenever the template looks up or lists keys.
	OnKeyAccess func()
}

// Template is a template file, which is read again for each execution, unless it is a pipe.
type Template struct {
	File  string
	Confd bool // the dialect, unless the functions that the template calls select the other one
}

// Check returns an error if the template cannot be parsed.
func (t Template) Check() error {
	_, err := t.parse(Input{})
	return err
}

// Execute returns the output of the template.
func (t Template) Execute(in Input) ([]byte, error) {
	parsed, err := t.parse(in)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = parsed.Execute(&out, nil)
	return out.Bytes(), err
}

func (t Template) parse(in Input) (*template.Template, error) {
	text, err := readonce.File(t.File)
	if err != nil {
		return nil, err
	}
	with := func(funcs ...template.FuncMap) *template.Template {
		parsed := template.New(filepath.Base(t.File)).Funcs(sharedFuncs).Funcs(template.FuncMap{"service": in.Service})
		for _, f := range funcs {
			parsed.Funcs(f)
		}
		return parsed
	}
	native, confd := nativeFuncs(in), confdFuncs(in, t.Confd)
	dialects := []*template.Template{with(native).Option("missingkey=error"), with(confd)}
	if t.Confd {
		slices.Reverse(dialects)
	}
	for _, dialect := range dialects {
		if parsed, err := dialect.Parse(string(text)); err == nil {
			return parsed, nil
		}
	}
	if _, err := with(native, confd).Parse(string(text)); err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("%s: use either key, keyOr and keys, or confd's functions such as getv and ls", t.File)
}

// Pair is a key in a template.
type Pair struct{ Key, Name, Value string }

// index finds keys by name. It sorts the names once, on first use.
type index struct {
	keys     map[string]folder.Entry
	names    []string
	onAccess func() // may be nil
}

func (x *index) noteAccess() {
	if x.onAccess != nil {
		x.onAccess()
	}
}

func (x *index) value(name string) (string, bool) {
	x.noteAccess()
	e, exists := x.keys[name]
	return string(e.Value), exists
}

func (x *index) pair(name string) Pair {
	return Pair{name, path.Base(name), string(x.keys[name].Value)}
}

// below returns the sorted names that begin with a prefix.
func (x *index) below(prefix string) []string {
	x.noteAccess()
	if x.names == nil {
		x.names = slices.Sorted(maps.Keys(x.keys))
	}
	from, _ := slices.BinarySearch(x.names, prefix)
	n, _ := slices.BinarySearchFunc(x.names[from:], prefix, func(name, prefix string) int {
		if strings.HasPrefix(name, prefix) {
			return -1
		}
		return 1
	})
	return x.names[from : from+n]
}

// isMarker reports whether a key marks a directory of the v2 API.
func isMarker(name string) bool { return strings.HasSuffix(name, "/") }

func nativeFuncs(in Input) template.FuncMap {
	f := in.Keys
	x := &index{keys: f.Keys, onAccess: in.OnKeyAccess}
	// relative accepts "/lb/a" and "/a" for the key a in the folder /lb/, unless real names begin with a slash.
	relative := func(name string) string {
		if f.Prefix == "" || !strings.HasPrefix(name, "/") || len(x.below("/")) > 0 {
			return name
		}
		if rest, ok := strings.CutPrefix(name, f.Prefix); ok {
			return rest
		}
		return name[1:]
	}
	ranks := sync.OnceValue(func() map[string]int {
		ranks := make(map[string]int, len(f.Keys))
		for i, name := range folder.InListOrder(slices.DeleteFunc(slices.Clone(x.below("")), isMarker)) {
			ranks[name] = i
		}
		return ranks
	})
	return template.FuncMap{
		"key": func(name string) (string, error) {
			value, exists := x.value(relative(name))
			if !exists {
				return "", fmt.Errorf("there is no key %q: use keyOr, if it may be missing", name)
			}
			return value, nil
		},
		"keyOr": func(name, other string) string {
			if value, exists := x.value(relative(name)); exists {
				return value
			}
			return other
		},
		"exists": func(name string) bool {
			_, exists := x.value(relative(name))
			return exists
		},
		"keys": func(prefix string) (all []Pair) {
			for _, name := range x.below(relative(prefix)) {
				if !isMarker(name) {
					all = append(all, x.pair(name))
				}
			}
			slices.SortFunc(all, func(a, b Pair) int { return ranks()[a.Key] - ranks()[b.Key] })
			return all
		},
		"split": func(separator, text string) []string { return strings.Split(text, separator) },
		"join":  func(separator string, parts []string) string { return strings.Join(parts, separator) },
	}
}
