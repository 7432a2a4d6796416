package client

import (
	"encoding"
	"fmt"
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
	hadValue    bool // the program has had a value for it, other than an empty one

	used    bool
	ignored error  // why it does not fit, if that is tolerated
	doubt   string // another reading of the value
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

func (n *node) adopt(name string, child *node) {
	if n.children == nil {
		n.children = map[string]*node{}
	}
	n.children[name] = child
}

func (n *node) names() []string { return slices.Sorted(maps.Keys(n.children)) }

// isBlank reports whether a node is what apply stores for null, {}, [] and "".
func (n *node) isBlank() bool { return len(n.children) == 0 && n.key != nil && n.key.value == "" }

// anyKey reports whether any key at or below a node has a property.
func (n *node) anyKey(has func(*storedKey) bool) bool {
	for _, child := range n.children {
		if child.anyKey(has) {
			return true
		}
	}
	return n.key != nil && has(n.key)
}

// keys yields the keys at and below a node.
func (n *node) keys(yield func(*storedKey) bool) {
	n.anyKey(func(k *storedKey) bool { return !yield(k) })
}

// isUsed reports whether any key at or below a node was stored in a value.
func (n *node) isUsed() bool { return n.anyKey(func(k *storedKey) bool { return k.used }) }

// A reading is what decode has learned about the keys.
type reading struct {
	doubts []string
	valued []string // the names of the keys that were stored, and are not empty
}

// depthMax limits the levels of a tree. The rest of a longer name stays in one piece.
const depthMax = 100

// decode returns defaults with the keys of a folder stored in it. It changes nothing that defaults refers to. Its errors
// and doubts name keys but never values, because they appear in reports and logs.
func decode[T any](defaults T, prefix string, keys map[string][]byte, hadValue map[string]bool) (_ T, r reading, _ error) {
	root := &node{path: strings.TrimSuffix(prefix, "/")}
	var all []*storedKey
	for _, name := range slices.Sorted(maps.Keys(keys)) {
		key := &storedKey{path: prefix + name, value: string(keys[name]), hadValue: hadValue[name]}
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
	err := root.store(reflect.ValueOf(&defaults).Elem(), bySlashes)
	for _, key := range all {
		switch {
		case !key.used && key.ignored != nil:
			r.doubts = append(r.doubts, fmt.Sprintf("%q is ignored: %v", key.path, key.ignored))
		case !key.used:
			r.doubts = append(r.doubts, fmt.Sprintf("%q matches no field", key.path))
		case key.doubt != "":
			r.doubts = append(r.doubts, fmt.Sprintf("%q %s", key.path, key.doubt))
		}
		if key.used && key.value != "" {
			r.valued = append(r.valued, key.path[len(prefix):])
		}
	}
	return defaults, r, err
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

func copyOf(v reflect.Value) reflect.Value {
	c := reflect.New(v.Type()).Elem()
	c.Set(v)
	return c
}

// store fills a value from a node. It leaves the value unchanged if all keys are ignored.
func (n *node) store(v reflect.Value, m match) error {
	if m == bySlashes {
		return n.fill(v, m)
	}
	filled := copyOf(v)
	err := n.fill(filled, m)
	if !n.isIgnored() {
		v.Set(filled)
	}
	return err
}

func (n *node) fill(v reflect.Value, m match) error {
	switch {
	case v.Kind() == reflect.Pointer:
		return n.storePointer(v, m)
	case !isContainer(v.Type()):
		if len(n.children) > 0 || n.key == nil {
			return n.misfit(m, fmt.Errorf("%q must be a key, not a folder", n.path))
		}
		return n.storeValue(v, m)
	case n.key != nil && n.key.value != "":
		return n.misfit(m, fmt.Errorf("%q must be a folder, not a key", n.path))
	case n.key != nil:
		n.key.used = true
	}
	switch v.Kind() {
	case reflect.Struct:
		return n.storeFields(v, n.dottedNames(v.Type()), m)
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		return n.splitDots(v.Type().Elem()).storeEntries(v, "", m.element())
	}
	return n.splitDots(v.Type().Elem()).storeList(v, m.element())
}

func (n *node) storePointer(v reflect.Value, m match) error {
	fresh := reflect.New(v.Type().Elem())
	if n.isBlank() {
		if !isContainer(v.Type()) && isInvalid(parse("", fresh.Elem())) {
			v.SetZero()
			return n.key.storeNull(v.Type().Elem(), "nil")
		}
		n.key.doubt = "is empty, which is read as an empty value and not as null: delete the key for a nil pointer"
	}
	if !v.IsNil() {
		fresh.Elem().Set(v.Elem())
	}
	v.Set(fresh)
	return n.fill(fresh.Elem(), m)
}

func (n *node) storeFields(v reflect.Value, dotted *node, m match) error {
	for field, value := range v.Fields() {
		from, err := n.findOne(field, m)
		switch {
		case err != nil:
		case from != nil:
			err = from.store(value, m)
		case isInline(field):
			err = n.storeFields(value, dotted, m)
		case isContainer(field.Type):
			err = dotted.storeDotted(field, value, m)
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

// find returns the nodes that have the name of a field.
func (n *node) find(field reflect.StructField) (found []*node) {
	switch tag := field.Tag.Get("kvorum"); {
	case !field.IsExported() || isInline(field) || tag == "-":
		return nil
	case tag != "":
		for part := range strings.SplitSeq(tag, "/") {
			if n = n.children[part]; n == nil {
				return nil
			}
		}
		return []*node{n}
	}
	wanted := separators.Replace(field.Name)
	for _, name := range n.names() {
		if strings.EqualFold(separators.Replace(name), wanted) {
			found = append(found, n.children[name])
		}
	}
	return found
}

// findOne returns the node for a field, or nil.
func (n *node) findOne(field reflect.StructField, m match) (*node, error) {
	found := n.find(field)
	if len(found) == 1 {
		return found[0], nil
	}
	for _, rival := range found {
		ambiguity := fmt.Errorf("both %q and %q match the field %s", found[0].path, found[1].path, field.Name)
		if err := rival.misfit(m, ambiguity); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// storeEntries adds the children of a node to a map, with a prefix before their names. A name contains a slash wherever
// its node cannot be the element.
func (n *node) storeEntries(v reflect.Value, prefix string, m match) (err error) {
	for _, part := range n.names() {
		child, name := n.children[part], prefix+part
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		element, rest := child.divide(value.Type(), strings.HasPrefix(name+"/", "/") || strings.Contains(name+"/", "//"))
		exists := false
		switch {
		case element == nil:
		case parse(name, key) == nil:
			exists, err = element.storeEntry(value, m)
		case len(child.children) == 0:
			err = child.misfit(m, fmt.Errorf("the last part of %q is not a valid %v", child.path, key.Type()))
		default:
			rest = child
		}
		if err != nil {
			return err
		}
		if exists {
			v.SetMapIndex(key, value)
		}
		if err := rest.storeEntries(v, name+"/", m); err != nil {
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
		for key := range n.keys {
			key.doubt = "is below an empty name, but may have had a name that begins with a slash"
		}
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
		found := n.find(field) // ambiguous names remain unused
		if len(found) == 1 && (isContainer(field.Type) || len(found[0].children) == 0) {
			fields = append(fields, found[0])
		} else if isInline(field) {
			fields = append(fields, n.fieldsOf(field.Type)...)
		}
	}
	return fields
}

func (n *node) storeList(v reflect.Value, m match) error {
	v.Set(reflect.MakeSlice(v.Type(), len(n.children), len(n.children)))
	rest := &node{children: maps.Clone(n.children)}
	for i := range v.Len() {
		element := n.children[strconv.Itoa(i)]
		delete(rest.children, strconv.Itoa(i))
		if element != nil {
			if err := element.store(v.Index(i), m); err != nil {
				return err
			}
		}
		if element == nil || (m != bySlashes && element.isIgnored()) {
			v.SetLen(i)
			return rest.misfit(m, fmt.Errorf("the list %q lacks the element %d", n.path, i))
		}
	}
	return nil
}
