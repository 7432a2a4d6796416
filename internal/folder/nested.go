package folder

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// EncodeNested returns a folder as a YAML or JSON document in which folders are mappings, or lists if their names are
// 0, 1, 2 and so on. The document has no revision. It is an error if Parse would not return the same keys for it.
func EncodeNested(f Folder, format Format) ([]byte, error) {
	root, err := nest(f)
	if err != nil {
		return nil, fmt.Errorf("%w, which a nested document cannot express: export without --nested", err)
	}
	var out bytes.Buffer
	switch format {
	case YAML:
		err = root.writeYAML(&out, "")
	case JSON:
		e := json.NewEncoder(&out)
		e.SetEscapeHTML(false)
		e.SetIndent("", "  ")
		err = e.Encode(root.toJSON())
	default:
		err = fmt.Errorf("a nested document is YAML or JSON, not %s", format)
	}
	return out.Bytes(), err
}

// nest builds the tree of a folder.
func nest(f Folder) (*node, error) {
	root := &node{kind: mapping}
	for _, name := range f.Names() {
		e, parts := f.Keys[name], strings.Split(name, "/")
		switch {
		case e.Lease != 0:
			return nil, fmt.Errorf("the key %q has a lease", name)
		case !utf8.ValidString(name) || !utf8.Valid(e.Value):
			return nil, fmt.Errorf("the key %q is binary", name)
		case len(parts) > depthMax:
			return nil, fmt.Errorf("the key %.80q has more than %d levels", name, depthMax)
		}
		n, end := root, 0
		for _, part := range parts[:len(parts)-1] {
			// The keys of a folder are adjacent in sorted order, so only the last field can be its mapping.
			end += len(part) + 1
			if last := len(n.fields) - 1; last < 0 || n.fields[last].name != part || n.fields[last].value.kind == scalar {
				if _, isKey := f.Keys[name[:end-1]]; isKey {
					return nil, fmt.Errorf("%q is both a key and a folder", name[:end-1])
				}
				n.fields = append(n.fields, field{part, &node{kind: mapping}})
			}
			n = n.fields[len(n.fields)-1].value
		}
		n.fields = append(n.fields, field{parts[len(parts)-1], &node{text: string(e.Value)}})
	}
	for _, f := range root.fields {
		f.value.findLists()
	}
	if root.isExport(false) || root.isEtcdDump() {
		return nil, fmt.Errorf("the name %q has a special meaning at the top level", root.fields[0].name)
	}
	return root, nil
}

// findLists turns the mappings whose names are consecutive indexes into lists.
func (n *node) findLists() {
	for _, f := range n.fields {
		f.value.findLists()
	}
	index := func(f field) int {
		i, err := strconv.Atoi(f.name)
		if err != nil || !isIndex(f.name) {
			return len(n.fields)
		}
		return i
	}
	if n.kind == mapping && !slices.ContainsFunc(n.fields, func(f field) bool { return index(f) >= len(n.fields) }) {
		n.kind = list
		slices.SortFunc(n.fields, func(a, b field) int { return index(a) - index(b) })
	}
}

// isLiteral reports whether text is a boolean or a decimal number in both YAML and JSON. The nested form is meant for
// other programs, so such values have no quotes.
func isLiteral(text string) bool {
	return text == "true" || text == "false" || strings.Trim(text, "-.0123456789") == "" && json.Valid([]byte(text))
}

// weight returns the number of nodes in a tree, and stops counting above limit.
func (n *node) weight(limit int) int {
	sum := 1
	for i := 0; i < len(n.fields) && sum <= limit; i++ {
		sum += n.fields[i].value.weight(limit - sum)
	}
	return sum
}

// writeYAML writes a mapping or list with an indentation, in batches of about yamlBatchKeys nodes.
func (n *node) writeYAML(out *bytes.Buffer, indent string) error {
	for rest, first := n.fields, true; first || len(rest) > 0; first = false {
		count, weight := 0, 0
		for ; count < len(rest); count++ {
			if weight += rest[count].value.weight(yamlBatchKeys); weight > yamlBatchKeys {
				break
			}
		}
		batch, large := rest[:count], (*node)(nil)
		if count == 0 && len(rest) > 0 { // the library writes only the name, with a placeholder that is cut off
			batch, large = []field{{rest[0].name, &node{text: "0"}}}, rest[0].value
		}
		var text bytes.Buffer
		if err := writeYAML(&text, (&node{kind: n.kind, fields: batch}).toYAML()); err != nil {
			return err
		}
		if large != nil {
			text.Truncate(text.Len() - len(" 0\n"))
			text.WriteByte('\n')
		}
		for line := range bytes.Lines(text.Bytes()) {
			if len(line) > 1 {
				out.WriteString(indent)
			}
			out.Write(line)
		}
		if large != nil {
			if err := large.writeYAML(out, indent+"  "); err != nil {
				return err
			}
		}
		rest = rest[len(batch):]
	}
	return nil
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
