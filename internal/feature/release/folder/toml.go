package folder

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"
)

// A tomlReader builds a tree from the syntax tree of go-toml, which only its package unstable provides. The stable
// decoder loses line numbers, and converts values that must be stored as typed: 1.10 becomes 1.1, and 0x1F becomes 31.
type tomlReader struct {
	lines    lineCounter
	line     int // line number of the last key
	children map[tomlChild]*node
	defined  map[*node]bool // tables that had their own header
	inline   map[*node]bool // inline tables and arrays, which cannot be extended
}

type tomlChild struct {
	parent *node
	name   string
}

func parseTOML(text []byte) (*node, error) {
	r := tomlReader{
		lines: lineCounter{text: text}, children: map[tomlChild]*node{},
		defined: map[*node]bool{}, inline: map[*node]bool{},
	}
	root := &node{kind: mapping}
	var p unstable.Parser
	p.Reset(text)
	for table := root; p.NextExpression(); {
		var err error
		if e := p.Expression(); e.Kind == unstable.KeyValue {
			err = r.assign(table, e)
		} else {
			table, err = r.header(root, e)
		}
		if err != nil {
			return nil, err
		}
	}
	if syntax := (*unstable.ParserError)(nil); errors.As(p.Error(), &syntax) {
		offset := len(text)
		if len(syntax.Highlight) > 0 {
			offset = int(p.Range(syntax.Highlight).Offset)
		}
		return nil, fmt.Errorf("line %d: not TOML: %s", r.lines.at(offset), Printable(syntax.Message))
	}
	return root, p.Error()
}

// locate follows all parts of a dotted key but the last, and creates the tables that are missing.
func (r *tomlReader) locate(table *node, e *unstable.Node) (at tomlChild, err error) {
	at.parent = table
	for parts, depth := e.Key(), 0; parts.Next(); depth++ {
		r.line, at.name = r.lines.at(int(parts.Node().Raw.Offset)), string(parts.Node().Data)
		if parts.IsLast() {
			break
		}
		switch next := r.children[at]; {
		case depth == depthMax:
			return at, at.parent.tooDeep()
		case next == nil:
			at.parent = r.add(at, &node{line: r.line, kind: mapping})
		case next.kind == scalar || r.inline[next]:
			return at, r.duplicate(at)
		case next.kind == list: // an array of tables
			at.parent = next.fields[len(next.fields)-1].value
		default:
			at.parent = next
		}
	}
	return at, nil
}

func (r *tomlReader) add(at tomlChild, n *node) *node {
	r.children[at], at.parent.fields = n, append(at.parent.fields, field{at.name, n})
	return n
}

func (r *tomlReader) duplicate(at tomlChild) error {
	return fmt.Errorf("line %d: %.80q is given twice", r.line, at.name)
}

// header returns the table that [name] or [[name]] begins.
func (r *tomlReader) header(root *node, e *unstable.Node) (*node, error) {
	at, err := r.locate(root, e)
	if err != nil {
		return nil, err
	}
	want := mapping
	if e.Kind == unstable.ArrayTable {
		want = list
	}
	n := r.children[at]
	if n == nil {
		n = r.add(at, &node{line: r.line, kind: want})
	}
	if n.kind != want || r.inline[n] || r.defined[n] {
		return nil, r.duplicate(at)
	}
	if want == mapping {
		r.defined[n] = true
		return n, nil
	}
	table := &node{line: r.line, kind: mapping}
	n.append(table)
	return table, nil
}

func (r *tomlReader) assign(table *node, e *unstable.Node) error {
	at, err := r.locate(table, e)
	if err != nil {
		return err
	}
	if r.children[at] != nil {
		return r.duplicate(at)
	}
	value, err := r.value(e.Value())
	if r.add(at, value).kind != scalar {
		r.inline[value] = true
	}
	return err
}

func (r *tomlReader) value(v *unstable.Node) (*node, error) {
	n := &node{line: r.line}
	switch v.Kind {
	case unstable.Array:
		n.kind = list
		for elements := v.Children(); elements.Next(); {
			element, err := r.value(elements.Node())
			if err != nil {
				return n, err
			}
			n.append(element)
		}
	case unstable.InlineTable:
		n.kind = mapping
		for pairs := v.Children(); pairs.Next(); {
			if err := r.assign(n, pairs.Node()); err != nil {
				return n, err
			}
		}
	default:
		n.text = string(v.Data)
		typed := r.lines.text[v.Raw.Offset:][:v.Raw.Length]
		if strings.Contains(n.text, "\r\n") && bytes.Contains(typed, []byte("\r\n")) {
			n.ambiguity = tomlLineEnds
		}
	}
	return n, nil
}
