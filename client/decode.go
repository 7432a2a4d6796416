package client

import (
	"encoding"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// The store holds a file as keys with text. That loses the types of its values, and the difference between a slash in a
// name and a level of nesting. The decoder recovers both from the Go type. Where two files could have produced the same
// keys, it chooses one reading and logs a doubt.

// node is a key, or the keys below a name, or both.
type node struct {
	path     string // the full key, for errors
	key      *storedKey
	children map[string]*node
}

type storedKey struct {
	path, value string
	used        bool
	doubt       string // another reading of the value
}

func (n *node) child(name string) *node {
	if n.children == nil {
		n.children = map[string]*node{}
	}
	if n.children[name] == nil {
		n.children[name] = &node{path: n.path + "/" + name}
	}
	return n.children[name]
}

func (n *node) names() []string { return slices.Sorted(maps.Keys(n.children)) }

// isBlank reports whether a node is what apply stores for null, {}, [] and "".
func (n *node) isBlank() bool { return len(n.children) == 0 && n.key != nil && n.key.value == "" }

// isUsed reports whether any key at or below a node was stored in a value.
func (n *node) isUsed() bool {
	for _, child := range n.children {
		if child.isUsed() {
			return true
		}
	}
	return n.key != nil && n.key.used
}

// depthMax limits the levels of a tree. The rest of a longer name stays in one piece.
const depthMax = 100

// decode returns defaults with the keys of a folder stored in it. It changes nothing that defaults refers to. Its errors
// and doubts name keys but never values, because they appear in reports and logs.
func decode[T any](defaults T, prefix string, keys map[string][]byte) (_ T, doubts []string, _ error) {
	root := &node{path: strings.TrimSuffix(prefix, "/")}
	var all []*storedKey
	for _, name := range slices.Sorted(maps.Keys(keys)) {
		key := &storedKey{path: prefix + name, value: string(keys[name])}
		all = append(all, key)
		if name == "" || strings.HasSuffix(name, "/") {
			key.used = key.value == "" // marks a directory of the v2 API
			continue
		}
		n := root
		for _, part := range strings.SplitN(name, "/", depthMax) {
			n = n.child(part)
		}
		n.key = key
	}
	err := root.store(reflect.ValueOf(&defaults).Elem())
	for _, key := range all {
		if !key.used {
			doubts = append(doubts, fmt.Sprintf("%q matches no field", key.path))
		} else if key.doubt != "" {
			doubts = append(doubts, fmt.Sprintf("%q %s", key.path, key.doubt))
		}
	}
	return defaults, doubts, err
}

// decode logs the doubts of a value unless the previous one had the same. The caller holds f.applying.
func (f *Folder[T]) decode(keys map[string][]byte) (T, error) {
	const shown = 10
	value, doubts, err := decode(f.options.Defaults, f.prefix, keys)
	if err != nil {
		return value, err
	}
	if len(doubts) > 0 && !slices.Equal(doubts, f.doubts) {
		slog.Warn("kvorum: some keys may not have the intended effect", "folder", f.prefix, "count", len(doubts),
			"keys", strings.Join(doubts[:min(len(doubts), shown)], "; "))
	}
	f.doubts = doubts
	return value, nil
}

// containerKind returns Struct, Map or Slice for the types that hold a folder, also behind pointers, and otherwise Invalid.
func containerKind(t reflect.Type) reflect.Kind {
	isText := reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return containerKind(t.Elem())
	case isText, kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
	case kind == reflect.Struct, kind == reflect.Map, kind == reflect.Slice:
		return kind
	}
	return reflect.Invalid
}

func isContainer(t reflect.Type) bool { return containerKind(t) != reflect.Invalid }

func (n *node) store(v reflect.Value) error {
	switch {
	case v.Kind() == reflect.Pointer:
		return n.storePointer(v)
	case !isContainer(v.Type()):
		if len(n.children) > 0 || n.key == nil {
			return fmt.Errorf("%q must be a key, not a folder", n.path)
		}
		return n.key.store(v)
	case n.key != nil && n.key.value != "":
		return fmt.Errorf("%q must be a folder, not a key", n.path)
	case n.key != nil:
		n.key.used = true
	}
	switch v.Kind() {
	case reflect.Struct:
		return n.storeFields(v)
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		return n.splitDots(v.Type().Elem()).storeEntries(v, "")
	}
	return n.splitDots(v.Type().Elem()).storeList(v)
}

func (n *node) storePointer(v reflect.Value) error {
	fresh := reflect.New(v.Type().Elem())
	if n.isBlank() {
		if !isContainer(v.Type()) && isInvalid(parse("", fresh.Elem())) { // it can only have been null
			v.SetZero()
			n.key.used = true
			return nil
		}
		n.key.doubt = "is empty, which is read as an empty value and not as null: delete the key for a nil pointer"
	}
	if !v.IsNil() {
		fresh.Elem().Set(v.Elem())
	}
	v.Set(fresh)
	return n.store(fresh.Elem())
}

func (n *node) storeFields(v reflect.Value) error {
	for field, value := range v.Fields() {
		from, err := n.find(field)
		switch {
		case err != nil:
		case from != nil:
			err = from.store(value)
		case isInline(field):
			err = n.storeFields(value)
		case isContainer(field.Type):
			err = n.storeDotted(field, value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func isInline(field reflect.StructField) bool {
	return field.Anonymous && field.Type.Kind() == reflect.Struct && field.Tag.Get("kvorum") == ""
}

var separators = strings.NewReplacer("_", "", "-", "")

// find returns the node for a field, or nil.
func (n *node) find(field reflect.StructField) (found *node, _ error) {
	switch tag := field.Tag.Get("kvorum"); {
	case !field.IsExported() || isInline(field) || tag == "-":
		return nil, nil
	case tag != "":
		for part := range strings.SplitSeq(tag, "/") {
			if n = n.children[part]; n == nil {
				break
			}
		}
		return n, nil
	}
	wanted := separators.Replace(field.Name)
	for _, name := range n.names() {
		if !strings.EqualFold(separators.Replace(name), wanted) {
			continue
		}
		if found != nil {
			return nil, fmt.Errorf("both %q and %q match the field %s", found.path, n.children[name].path, field.Name)
		}
		found = n.children[name]
	}
	return found, nil
}

// storeDotted fills a field that has no folder from names with dots, such as the server.port of a properties file.
func (n *node) storeDotted(field reflect.StructField, v reflect.Value) error {
	dotted := &node{path: n.path}
	for name, child := range n.children {
		if first, rest, ok := strings.Cut(name, "."); ok {
			dotted.child(first).adopt(rest, child)
		}
	}
	from, err := dotted.find(field)
	if from == nil {
		return err
	}
	filled := reflect.New(v.Type()).Elem()
	filled.Set(v)
	if err := from.store(filled); err != nil || !from.isUsed() { // a file such as tls.crt leaves a pointer nil
		return err
	}
	v.Set(filled)
	return nil
}

func (n *node) adopt(name string, child *node) {
	if n.children == nil {
		n.children = map[string]*node{}
	}
	n.children[name] = child
}

// splitDots returns the children of a map or list whose elements have a type. If these are folders, a key such as ann.age
// can only be a part of the element ann.
func (n *node) splitDots(element reflect.Type) *node {
	if !isContainer(element) {
		return n
	}
	split := &node{path: n.path}
	for name, child := range n.children {
		first, rest, dotted := strings.Cut(name, ".")
		if dotted && len(child.children) == 0 && !child.isBlank() && n.children[first] == nil {
			split.child(first).adopt(rest, child)
		} else {
			split.adopt(name, child)
		}
	}
	return split
}

// storeEntries adds the children of a node to a map, with a prefix before their names. A name contains a slash wherever
// its node cannot be the element.
func (n *node) storeEntries(m reflect.Value, prefix string) error {
	for _, part := range n.names() {
		child, name := n.children[part], prefix+part
		key, value := reflect.New(m.Type().Key()).Elem(), reflect.New(m.Type().Elem()).Elem()
		element, rest := child.divide(value.Type(), strings.HasPrefix(name+"/", "/") || strings.Contains(name+"/", "//"))
		if element != nil && parse(name, key) != nil {
			if len(child.children) == 0 {
				return fmt.Errorf("the last part of %q is not a valid %v", child.path, key.Type())
			}
			element, rest = nil, child
		}
		if element != nil {
			if err := element.store(value); err != nil {
				return err
			}
			m.SetMapIndex(key, value)
		}
		if err := rest.storeEntries(m, name+"/"); err != nil {
			return err
		}
	}
	return nil
}

// divide separates the part of a node that is an element of a map, which may be nil, from the children that continue its
// name. isPath says that the name has an empty part, as /admin has, and so certainly contains a slash.
func (n *node) divide(element reflect.Type, isPath bool) (own, rest *node) {
	kind := containerKind(element)
	switch {
	case kind == reflect.Invalid && n.key != nil:
		return &node{path: n.path, key: n.key}, n
	case kind == reflect.Invalid, kind == reflect.Slice && len(n.children) > 0 && n.children["0"] == nil:
		return nil, n
	case kind == reflect.Map && isPath && len(n.children) > 0:
		n.doubtAll("is below an empty name, but may have had a name that begins with a slash")
	case kind == reflect.Struct && isPath && !n.isBlank():
		own, rest = &node{path: n.path}, &node{path: n.path}
		fields := n.fieldsOf(element)
		for name, child := range n.children {
			if slices.Contains(fields, child) {
				own.adopt(name, child)
			} else {
				rest.adopt(name, child)
			}
		}
		if len(own.children) == 0 {
			return nil, rest
		}
		// Beside fields, a blank key is an unknown field rather than another element.
		maps.DeleteFunc(rest.children, func(_ string, child *node) bool { return child.isBlank() })
		return own, rest
	}
	return n, &node{}
}

// fieldsOf returns the children that have the name and the shape of a field of a struct.
func (n *node) fieldsOf(structure reflect.Type) (fields []*node) {
	for structure.Kind() == reflect.Pointer {
		structure = structure.Elem()
	}
	for field := range structure.Fields() {
		found, _ := n.find(field) // ambiguous names remain unused
		if found != nil && (isContainer(field.Type) || len(found.children) == 0) {
			fields = append(fields, found)
		} else if isInline(field) {
			fields = append(fields, n.fieldsOf(field.Type)...)
		}
	}
	return fields
}

func (n *node) doubtAll(doubt string) {
	if n.key != nil {
		n.key.doubt = doubt
	}
	for _, child := range n.children {
		child.doubtAll(doubt)
	}
}

func (n *node) storeList(v reflect.Value) error {
	v.Set(reflect.MakeSlice(v.Type(), len(n.children), len(n.children)))
	for i := range v.Len() {
		element := n.children[strconv.Itoa(i)]
		if element == nil {
			return fmt.Errorf("the list %q lacks the element %d", n.path, i)
		}
		if err := element.store(v.Index(i)); err != nil {
			return err
		}
	}
	return nil
}
