package folder

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
)

// EncodeNested returns a folder as a YAML or JSON document in which folders are mappings, or lists if their names are
// 0, 1, 2 and so on. The document has no revision. It is an error if Parse would not return the same keys for it.
func EncodeNested(f Folder, format fileformat.Format) ([]byte, Warnings, error) {
	form := Form{Format: format, Nested: true}
	text, err := form.Encode(f)
	if err != nil {
		return nil, nil, err
	}
	return text, listOf(f).Warnings(form), nil
}

// nestedWarnings names the keys whose type a nested document has to guess, because the store has only their text.
func (l *List) nestedWarnings() (w Warnings) {
	var altered, literal, typed, empty, names places
	var visit func(b branch)
	visit = func(b branch) {
		k := b.kind()
		for name, child := range b.children(k) {
			path := func() string { return fmt.Sprintf("%.200q", l.name(child.from)[:b.skip+len(name)]) }
			if k == mapping && name != "" && isTyped(name) {
				names.add(path)
			}
			switch value := l.value(child.from); {
			case !child.leaf:
				visit(child)
			case value == "":
				empty.add(path)
			case isLiteral(value) && strings.Contains(value, ".") && strings.HasSuffix(value, "0"):
				altered.add(path)
			case isLiteral(value):
				literal.add(path)
			case isTyped(value):
				typed.add(path)
			}
		}
	}
	visit(l.root())
	for _, guess := range []struct {
		places places
		text   string
	}{
		{altered, "these values are written as numbers, whose final zeros parsers drop, but may have been text"},
		{literal, "these values are written as numbers or booleans, but may have been text"},
		{typed, "these values are written as text, but may have been numbers, booleans or times"},
		{empty, `these values are written as "", but may have been null, {} or []`},
		{names, "these names are written as text, but may have been numbers, booleans or times"},
	} {
		if guess.places.count > 0 {
			w.addf("%s: %s", guess.text, guess.places)
		}
	}
	return w
}

// checkNested returns an error if Parse would not return the same keys for the nested document.
func (l *List) checkNested() error {
	failed := func(format string, args ...any) error {
		return fmt.Errorf(format+", which a nested document cannot express: export without --nested", args...)
	}
	for i := range l.keys {
		switch name := l.name(i); {
		case l.leases[i].Lease != 0:
			return failed("the key %q has a lease", name)
		case !utf8.ValidString(name) || !utf8.ValidString(l.value(i)):
			return failed("the key %q is binary", name)
		case strings.Count(name, "/") >= depthMax:
			return failed("the key %.80q has more than %d levels", name, depthMax)
		case i+1 < len(l.keys) && strings.HasPrefix(l.name(i+1), name):
			if j := l.search(i, len(l.keys), 0, name+"/"); j < len(l.keys) && strings.HasPrefix(l.name(j), name+"/") {
				return failed("%q is both a key and a folder", name)
			}
		}
	}
	if top := l.outline(); top.isExport(false) || top.isEtcdDump() {
		return failed("the name %q has a special meaning at the top level", top.fields[0].name)
	}
	return nil
}

// outline returns the part of the tree by which Parse recognizes exports and dumps.
func (l *List) outline() *node {
	const ordinaryMax = 5 // more top-level fields than an export or a dump has
	top := &node{kind: mapping}
	for name, b := range l.root().children(mapping) {
		if len(top.fields) >= ordinaryMax && name != "keys" && name != "revision" {
			continue
		}
		n := &node{kind: b.kind()}
		if b.leaf {
			n.text = b.value(b.from)
		}
		for _, name := range []string{"cluster_id", "revision"} {
			if _, found := b.child(name); found {
				n.fields = append(n.fields, field{name: name})
			}
		}
		top.fields = append(top.fields, field{name, n})
	}
	return top
}

func (l *List) writeNested(out *bufio.Writer, form Form) error {
	if form.Format == fileformat.YAML {
		return l.root().writeYAML(out, "")
	}
	defer out.WriteByte('\n')
	return l.root().writeJSON(out, "")
}

// placeholder is the value of a child that is too large for a batch. The library writes only its name.
const placeholder = "0"

// batches calls write for consecutive children of a folder, with about yamlBatchKeys nodes at a time. A larger child
// is alone in its batch, and is passed as large.
func (b branch) batches(write func(batch *node, large *branch) error) error {
	batch, total := &node{kind: b.kind()}, 0
	for name, child := range b.children(batch.kind) {
		weight := child.weight(yamlBatchKeys)
		if total += weight; total > yamlBatchKeys && len(batch.fields) > 0 {
			if err := write(batch, nil); err != nil {
				return err
			}
			batch.fields, total = nil, weight
		}
		if weight <= yamlBatchKeys {
			batch.fields = append(batch.fields, field{name, child.tree()})
			continue
		}
		large := child
		if err := write(&node{kind: batch.kind, fields: []field{{name, &node{text: placeholder}}}}, &large); err != nil {
			return err
		}
		total = 0
	}
	if len(batch.fields) == 0 && b.from < b.to {
		return nil
	}
	return write(batch, nil)
}

// writeYAML writes a mapping or list with an indentation.
func (b branch) writeYAML(out *bufio.Writer, indent string) error {
	return b.batches(func(batch *node, large *branch) error {
		var text bytes.Buffer
		if err := writeYAML(&text, batch.toYAML()); err != nil {
			return err
		}
		if large != nil {
			text.Truncate(text.Len() - len(" "+placeholder+"\n"))
			text.WriteByte('\n')
		}
		for line := range bytes.Lines(text.Bytes()) {
			if len(line) > 1 {
				out.WriteString(indent)
			}
			out.Write(line)
		}
		if large == nil {
			return nil
		}
		return large.writeYAML(out, indent+"  ")
	})
}

// writeJSON writes an object or array. Its lines after the first have an indentation.
func (b branch) writeJSON(out *bufio.Writer, indent string) error {
	end := ""
	err := b.batches(func(batch *node, large *branch) error {
		var encoded strings.Builder
		e := json.NewEncoder(&encoded)
		e.SetEscapeHTML(false)
		e.SetIndent(indent, "  ")
		if err := e.Encode(batch.toJSON()); err != nil {
			return err
		}
		text := strings.TrimSuffix(encoded.String(), "\n")
		if end != "" { // the bracket is already open
			text = "," + text[1:]
		}
		last := max(0, strings.LastIndexByte(text, '\n'))
		text, end = text[:last], text[last:]
		if large == nil {
			out.WriteString(text)
			return nil
		}
		out.WriteString(strings.TrimSuffix(text, placeholder))
		return large.writeJSON(out, indent+"  ")
	})
	out.WriteString(end)
	return err
}

// isLiteral reports whether text is a boolean or a decimal number in both YAML and JSON. The nested form is meant for
// other programs, so such values have no quotes.
func isLiteral(text string) bool {
	isNumber := strings.Trim(text, "-.0123456789") == "" && json.Valid([]byte(text))
	return text == "true" || text == "false" || isNumber
}

func (n *node) toYAML() *yaml.Node {
	if n.kind == scalar && isLiteral(n.text) {
		return &yaml.Node{Kind: yaml.ScalarNode, Value: n.text}
	}
	if n.kind == scalar {
		return yamlText(n.text)
	}
	y := &yaml.Node{Kind: yaml.SequenceNode}
	for _, f := range n.fields {
		if n.kind == mapping {
			y.Content = append(y.Content, yamlName(f.name))
		}
		y.Content = append(y.Content, f.value.toYAML())
	}
	if n.kind == mapping {
		y.Kind = yaml.MappingNode
	}
	return y
}

func (n *node) toJSON() any {
	switch {
	case n.kind == mapping:
		object := make(map[string]any, len(n.fields))
		for _, f := range n.fields {
			object[f.name] = f.value.toJSON()
		}
		return object
	case n.kind == list:
		array := make([]any, len(n.fields))
		for i, f := range n.fields {
			array[i] = f.value.toJSON()
		}
		return array
	case isLiteral(n.text):
		return json.RawMessage(n.text)
	}
	return n.text
}
