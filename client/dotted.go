package client

import (
	"errors"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
)

// A name with a dot is either a setting of a properties file, as server.port is, or a file for another program, as hosts.allow
// is. Only the Go type can tell them apart, and a program must start in spite of such a file. So a dotted name that does not
// fit is ignored, with two exceptions in which it is certainly a setting: all its parts name fields of structs, or the program
// has had a value for it.

// A match says how the names of a node were matched with a value.
type match int

const (
	bySlashes     match = iota
	dottedField         // a name was split at a dot, and all parts since then have named fields
	dottedElement       // some part since then was an index or the name of an entry
)

// element returns the match of the elements of a map or list.
func (m match) element() match {
	if m == bySlashes {
		return m
	}
	return dottedElement
}

// misfit handles a node that cannot be stored. It returns err, or nil if the node is ignored instead.
func (n *node) misfit(m match, err error) error {
	if m == bySlashes || n.anyKey(func(k *storedKey) bool { return k.hadValue }) {
		return err
	}
	for key := range n.keys {
		key.ignored = err
	}
	return nil
}

func (n *node) isIgnored() bool {
	return !n.anyKey(func(k *storedKey) bool { return k.ignored == nil || k.used })
}

// storeValue stores a node that has no children.
func (n *node) storeValue(v reflect.Value, m match) error {
	err := n.key.store(v)
	if err == nil || (m == dottedField && !errors.Is(err, errUnsupportedType) && !n.key.isFile()) {
		return err
	}
	return n.misfit(m, err)
}

// dottedNames returns the children of a node that no field of a struct has taken, split at their first dots.
func (n *node) dottedNames(structure reflect.Type) *node {
	dotted, taken := &node{path: n.path}, n.fieldsOf(structure)
	for name, child := range n.children {
		if first, rest, ok := strings.Cut(name, "."); ok && !slices.Contains(taken, child) {
			dotted.child(first).adopt(rest, child)
		}
	}
	return dotted
}

// storeDotted fills a field that has no folder from the result of dottedNames.
func (n *node) storeDotted(field reflect.StructField, v reflect.Value, m match) error {
	m = max(m, dottedField)
	from, err := n.findOne(field, m)
	if from == nil {
		return err
	}
	filled := copyOf(v)
	if err := from.store(filled, m); err != nil || !from.isUsed() { // a file such as tls.crt leaves a pointer nil
		return err
	}
	v.Set(filled)
	return nil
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

// storeEntry stores a node in the value of a map's entry, and reports whether the entry exists.
func (n *node) storeEntry(v reflect.Value, m match) (bool, error) {
	if m == bySlashes {
		return true, n.store(v, m)
	}
	if n.key != nil && n.key.isFile() {
		return false, n.misfit(m, fmt.Errorf("%q has the name of a file", n.key.path))
	}
	err := n.store(v, m)
	return n.anyKey(func(k *storedKey) bool { return k.used || (k.ignored == nil && !k.isFile()) }), err
}

// otherExtensions are those of the configuration files that package folder does not read.
var otherExtensions = []string{".cfg", ".conf", ".hcl", ".xml"}

// isFile reports whether a key has the extension of a configuration file.
func (k *storedKey) isFile() bool {
	format, known := fileformat.OfInput(k.path)
	if format == fileformat.Env { // labels.env is as likely to be the entry env
		return strings.ContainsAny(strings.TrimSpace(k.value), "=#\n")
	}
	return known || slices.Contains(otherExtensions, strings.ToLower(path.Ext(k.path)))
}
