package folder

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// readYAML is parseYAML after the check of rejectDenseYAML.
func readYAML(text []byte, number int) (*node, error) {
	if err := rejectDenseYAML(text, number); err != nil {
		return nil, err
	}
	return parseYAML(text, number)
}

// parseYAML returns one document of a YAML stream, counted from 1, or the only one if number is 0. Empty documents
// are not counted.
func parseYAML(text []byte, number int) (*node, error) {
	if len(text) > yamlPieceBytes && (number == 0 || number == 1) {
		if root := parseYAMLInPieces(text, yamlPieceBytes); root != nil {
			return root, nil
		}
	}
	chosen, err := chooseYAML(text, number)
	if err != nil {
		return nil, err
	}
	return convertYAML(chosen, newBudget(text))
}

// chooseYAML returns the library's tree of the document that parseYAML describes.
func chooseYAML(text []byte, number int) (*yaml.Node, error) {
	var chosen *yaml.Node
	count, secondLine := 0, 0
	for document, err := range yamlDocuments(text) {
		if err != nil {
			return nil, err
		}
		root := document.Content[0]
		if isBlank(root) {
			continue
		}
		if count++; count == 2 {
			secondLine = document.Line
		}
		if count == max(number, 1) {
			chosen = root
		}
	}
	switch {
	case count == 0:
		return nil, errors.New("the document is empty")
	case number == 0 && count > 1:
		return nil, fmt.Errorf("line %d: a second document begins here: choose one with --document (1 to %d)",
			secondLine, count)
	case number < 0 || number > count:
		return nil, noDocument(number, count)
	}
	return chosen, nil
}

func noDocument(number, count int) error {
	return fmt.Errorf("there is no document %d: the file contains %d", number, count)
}

func convertYAML(chosen *yaml.Node, merges *budget) (*node, error) {
	c := yamlConverter{anchors: map[*yaml.Node]*node{}, aliased: map[*yaml.Node]bool{}, merges: merges}
	root, err := c.convert(chosen)
	if err != nil {
		return nil, err
	}
	for _, y := range c.blankAnchors { // such as an unquoted password that begins with &
		if !c.aliased[y] {
			return nil, fmt.Errorf("line %d: YAML reads text that begins with & as an anchor, so the value would be "+
				"empty: put it in quotes", y.Line)
		}
	}
	return root, nil
}

func isBlank(y *yaml.Node) bool { return y.Kind == yaml.ScalarNode && y.Value == "" && y.Style == 0 }

// yamlTags are the tags whose meaning is preserved when a value is stored as text.
var yamlTags = []string{
	"!!str", "!!int", "!!float", "!!bool", "!!null", "!!binary", "!!timestamp", "!!map", "!!seq", "!!set", "!!omap",
}

// A yamlConverter converts YAML nodes. All aliases of an anchor share one node.
type yamlConverter struct {
	anchors      map[*yaml.Node]*node // nil while the anchor's own content is converted
	aliased      map[*yaml.Node]bool
	blankAnchors []*yaml.Node
	merges       *budget // limits the fields that merge keys copy
}

func (c *yamlConverter) convert(y *yaml.Node) (*node, error) {
	if y.Kind == yaml.AliasNode {
		c.aliased[y.Alias] = true
		n, seen := c.anchors[y.Alias]
		switch {
		case !seen && y.Alias.Kind == yaml.ScalarNode: // the anchor is on a name
			return c.convert(y.Alias)
		case !seen:
			return nil, fmt.Errorf("line %d: the alias %.80q refers to another document", y.Line, y.Value)
		case n == nil:
			return nil, fmt.Errorf("line %d: the alias %.80q is inside the value that it refers to", y.Line, y.Value)
		}
		return n, nil
	}
	if y.Anchor == "" {
		return c.content(y)
	}
	if isBlank(y) {
		c.blankAnchors = append(c.blankAnchors, y)
	}
	c.anchors[y] = nil
	n, err := c.content(y)
	c.anchors[y] = n
	// In "&a:b", the library ends the anchor at the colon, and YAML 1.2 at the next space.
	if err == nil && y.Style == 0 && strings.IndexAny(y.Value, ":?") == 0 {
		n.ambiguity = yamlAnchor
	}
	return n, err
}

func (c *yamlConverter) content(y *yaml.Node) (*node, error) {
	n := &node{line: y.Line, text: y.Value}
	if y.Style&yaml.TaggedStyle != 0 && !slices.Contains(yamlTags, y.ShortTag()) {
		return nil, n.errorf("YAML reads text that begins with ! as a tag, and this tag is not supported: " +
			"put the value in quotes to store it as text")
	}
	switch {
	case y.Kind == yaml.MappingNode:
		n.kind = mapping
		return n, c.fill(n, y.Content)
	case y.Kind == yaml.SequenceNode:
		n.kind = list
		for _, element := range y.Content {
			value, err := c.convert(element)
			if err != nil {
				return nil, err
			}
			n.append(value)
		}
	case y.ShortTag() == "!!null":
		n.text = ""
	case y.ShortTag() == "!!binary":
		b, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(y.Value), ""))
		if err != nil {
			return nil, n.errorf("the value is not base64")
		}
		n.text = string(b)
	}
	return n, nil
}

// append adds an element to a list.
func (n *node) append(element *node) {
	n.fields = append(n.fields, field{strconv.Itoa(len(n.fields)), element})
}

// fill adds alternating names and values to a mapping.
func (c *yamlConverter) fill(n *node, pairs []*yaml.Node) error {
	var merged *node
	for i := 0; i < len(pairs); i += 2 {
		name, line := pairs[i], pairs[i].Line
		if name.Kind == yaml.AliasNode {
			name = name.Alias
		}
		if name.Kind != yaml.ScalarNode {
			return fmt.Errorf("line %d: the name of a key must be text: put a value such as {{x}} in quotes", line)
		}
		value, err := c.convert(pairs[i+1])
		switch {
		case err != nil:
			return err
		case name.ShortTag() != "!!merge":
			n.fields = append(n.fields, field{name.Value, value})
		case merged != nil:
			return fmt.Errorf("line %d: << is given twice, which parsers resolve differently: write <<: [*a, *b]", line)
		default:
			merged = &node{line: line, fields: []field{{value: value}}}
			if value.kind == list {
				merged.fields = value.fields
			}
		}
	}
	if err := n.check(); err != nil || merged == nil {
		return err
	}
	return c.merge(n, merged)
}

// merge copies the fields of the mappings in sources. Fields of n take precedence, then those of earlier sources.
func (c *yamlConverter) merge(n, sources *node) error {
	taken := make(map[string]bool, len(n.fields))
	for _, f := range n.fields {
		taken[f.name] = true
	}
	for _, source := range sources.fields {
		if source.value.kind != mapping {
			return sources.errorf("the value of << must be a mapping or a list of mappings")
		}
		if err := c.merges.spend(sources, nodeBytes); err != nil {
			return err
		}
		for _, f := range source.value.fields {
			if err := c.merges.spend(sources, nodeBytes+len(f.name)); err != nil {
				return err
			}
			if !taken[f.name] {
				taken[f.name], n.fields = true, append(n.fields, f)
			}
		}
	}
	return nil
}
