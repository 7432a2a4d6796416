package folder

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// A node is a part of a document in any nested format.
type node struct {
	line      int
	text      string  // a scalar's value, as it was typed
	fields    []field // children of a mapping or list; list elements are named by their index
	kind      kind
	ambiguity ambiguity // an ambiguity in this node or its name
}

type field struct {
	name  string
	value *node
}

type kind byte

const (
	scalar kind = iota
	mapping
	list
)

// encodedName is the prefix of a key name that is encoded because it is not text. Names that already begin with this
// prefix are encoded too.
const encodedName = "base64:"

// isText reports whether a document can contain b as it is: YAML and JSON read each character
// of it back, and an editor shows it.
func isText(b string) bool {
	if !utf8.ValidString(b) {
		return false
	}
	for _, r := range b {
		switch {
		case r == '\n', r == '\t':
		case r < ' ', r >= 0x7f && r < 0xa0, r == '\u2028', r == '\u2029', r == '\ufeff', r == '\ufffe', r == '\uffff':
			return false
		}
	}
	return true
}

func writtenName(name string) string {
	if isText(name) && !strings.HasPrefix(name, encodedName) {
		return name
	}
	return encodedName + base64.StdEncoding.EncodeToString([]byte(name))
}

func readName(name string) (string, error) {
	text, encoded := strings.CutPrefix(name, encodedName)
	if !encoded {
		return name, nil
	}
	b, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return "", fmt.Errorf("the name %q is not base64", name)
	}
	return string(b), nil
}

// isExport reports whether a document has the form that Encode writes, possibly with misplaced fields. titled means
// that it begins with the comment of an export.
func (n *node) isExport(titled bool) bool {
	if n.get("keys").kind != mapping {
		return false
	}
	_, err := strconv.ParseUint(n.get("revision").text, 10, 63)
	return titled || err == nil || !slices.ContainsFunc(n.fields, isMisplaced)
}

// isMisplaced reports whether a field does not belong at the top level of an export.
func isMisplaced(f field) bool {
	return f.name != "keys" && (f.name != "revision" || f.value.kind != scalar)
}

func (f *Folder) readExport(root *node, ambiguities *ambiguities) error {
	for _, field := range root.fields {
		if isMisplaced(field) {
			return field.value.errorf("%.80q is outside \"keys\", where an export has its keys: indent it, or add "+
				"--nested if the file is not an export", field.name)
		}
		if field.name == "revision" {
			var err error
			if f.Revision, err = strconv.ParseInt(field.value.text, 10, 64); err != nil || f.Revision < 0 {
				return field.value.errorf("revision %q is not a number", field.value.text)
			}
		}
	}
	fields := root.get("keys").fields
	for i, field := range fields {
		fields[i].value = nil // a large tree is freed while the map grows
		name, err := readName(field.name)
		if err != nil {
			return field.value.errorf("%w", err)
		}
		ambiguities.addIf(true, field.value.ambiguity, field.value.line)
		e, err := field.value.entry()
		if err != nil {
			return err
		}
		if err := f.add(name, e); err != nil {
			return field.value.errorf("%w", err)
		}
	}
	return nil
}

func (f *Folder) add(name string, e Entry) error {
	if _, exists := f.Keys[name]; exists {
		return fmt.Errorf("the key %q is given twice", name)
	}
	f.Keys[name] = e
	return nil
}

// flatten adds the keys of a mapping or list below a path. An empty list is a key with an empty value.
func (d *Document) flatten(n *node, path string, o Options, ambiguities *ambiguities) error {
	// In a document without nesting, names are meant as the paths of keys.
	nested := path != "" || slices.ContainsFunc(n.fields, func(f field) bool { return f.value.kind != scalar })
	for _, field := range n.fields {
		name, value := path+field.name, field.value
		ambiguities.addIf(true, value.ambiguity, value.line)
		ambiguities.addIf(beginsWithUnicodeSpace(field.name), nameIndented, value.line)
		ambiguities.addIf(nested && strings.Contains(field.name, "/"), nameSplit, value.line)
		ambiguities.addIf(value.resemblesList(), namesIndexes, value.line)
		if value.kind == list {
			if o.RejectLists {
				return value.errorf("the value of %.80q is a list: use 'kvorum apply', which also deletes the "+
					"elements that were removed from a list", name)
			}
			d.lists[name] = true
		}
		switch {
		case len(value.fields) > 0:
			if err := d.flatten(value, name+"/", o, ambiguities); err != nil {
				return err
			}
		case value.kind != mapping:
			if err := d.add(name, Entry{Value: []byte(value.text)}); err != nil {
				return value.errorf("%w", err)
			}
		case !o.SkipEmpty:
			d.empty[name] = true
		}
	}
	return nil
}

// resemblesList reports whether n is a mapping whose names are 0, 1, 2 and so on, in any order.
func (n *node) resemblesList() bool {
	return n.kind == mapping && len(n.fields) > 0 && !slices.ContainsFunc(n.fields, func(f field) bool {
		if !isIndex(f.name) {
			return true
		}
		index, err := strconv.Atoi(f.name)
		return err != nil || index >= len(n.fields)
	})
}

// addEmptyMappings adds an empty key for each empty mapping whose name has no value. The presence of such a mapping can
// carry meaning: "tls: {}" enables TLS in Traefik.
func (d *Document) addEmptyMappings() {
	for name := range d.empty {
		if _, exists := d.Keys[name]; exists {
			delete(d.empty, name)
		} else {
			d.Keys[name] = Entry{Value: []byte{}}
		}
	}
}

// entry returns a value in a mapping "keys".
func (n *node) entry() (Entry, error) {
	e := Entry{Value: []byte(n.text)}
	if n.kind == scalar {
		return e, nil
	}
	if n.kind == list {
		return e, n.errorf("a key holds text, not a list")
	}
	number := func(v *node, base int) (int64, error) {
		u, err := strconv.ParseUint(v.text, base, 63)
		if v.kind != scalar || err != nil {
			return 0, v.errorf("%q is not a number", v.text)
		}
		return int64(u), nil
	}
	given := 0
	var err error
	for _, field := range n.fields {
		v := field.value
		switch field.name {
		case "value":
			given++
			e.Value = []byte(v.text)
		case "base64":
			given++
			if e.Value, err = base64.StdEncoding.DecodeString(strings.Join(strings.Fields(v.text), "")); err != nil {
				return e, v.errorf("the value is not base64")
			}
		case "lease":
			e.Lease, err = number(v, 16)
		case "ttl":
			e.TTL, err = number(v, 10)
		default:
			return e, v.errorf("unknown field %q: a value is text, or has the fields value or base64, lease and ttl", field.name)
		}
		if err != nil {
			return e, err
		}
		if v.kind != scalar {
			return e, v.errorf("the field %q is text", field.name)
		}
	}
	if given != 1 {
		return e, n.errorf("expected one of the fields value and base64")
	}
	return e, nil
}

func (n *node) errorf(format string, args ...any) error {
	if n.line == 0 {
		return fmt.Errorf(format, args...)
	}
	return fmt.Errorf("line %d: %w", n.line, fmt.Errorf(format, args...))
}

// check rejects names that a mapping has twice.
func (n *node) check() error {
	seen := make(map[string]bool, len(n.fields))
	for _, f := range n.fields {
		if seen[f.name] {
			return f.value.errorf("%q is given twice", f.name)
		}
		seen[f.name] = true
	}
	return nil
}
