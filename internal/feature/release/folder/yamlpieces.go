package folder

import (
	"bytes"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v3"
)

// The YAML library builds a tree of some 400 bytes per key before it returns anything. A large document is therefore
// cut between the entries of its block mappings, and each piece is parsed and converted separately. That halves
// the peak memory for an export of a million keys, from 890 MB to 450 MB, and costs no time.
//
// Indentation alone decides where to cut. A cut can be wrong only inside a quoted scalar or a flow collection, and
// then the piece before it fails to parse. An alias to another piece fails too. After any failure the document is
// parsed whole, which also produces the error message.

const (
	yamlPieceBytes = 256 << 10
	yamlPieceDepth = 4 // number of nesting levels that are cut; each one scans the text again
)

// yamlParentBytesMax limits the name in yamlParent. Compiling that bound into the expression would slow the start of every command.
const yamlParentBytesMax = 201

// yamlParent matches a line that has only the name of an entry, whose value must therefore follow on the next lines.
var yamlParent = regexp.MustCompile(`\A *([A-Za-z0-9_][\w./-]*): *\r?\n`)

type yamlCutter struct {
	pieceBytes int
	merges     *budget
}

// parseYAMLInPieces returns the same tree as parseYAML, or nil if the document cannot be parsed in pieces.
func parseYAMLInPieces(text []byte, pieceBytes int) *node {
	otherBreaks := bytes.Count(text, []byte("\r")) != bytes.Count(text, []byte("\r\n")) ||
		slices.ContainsFunc([]string{"\u0085", "\u2028", "\u2029", "\ufeff", "\n---", "\n...", "\n%"},
			func(s string) bool { return bytes.Contains(text, []byte(s)) })
	if otherBreaks {
		return nil
	}
	c := yamlCutter{pieceBytes, newBudget(text)}
	if rest, found := bytes.CutPrefix(text, []byte("---\n")); found {
		return c.mapping(rest, 1, -1, 0)
	}
	return c.mapping(text, 0, -1, 0)
}

// mapping parses a block mapping that follows a number of lines, and is indented more than its parent.
func (c yamlCutter) mapping(text []byte, skipped, parentIndent, depth int) *node {
	starts, indent := entryStarts(text)
	if indent <= parentIndent {
		return nil
	}
	n := &node{kind: mapping, line: skipped + 1 + bytes.Count(text[:starts[0]], []byte("\n"))}
	lines, done := lineCounter{text: text}, 0
	flush := func(end int) bool {
		piece := c.piece(text[done:end], skipped+lines.at(done)-1)
		done = end
		if piece != nil {
			n.fields = append(n.fields, piece.fields...)
		}
		return piece != nil
	}
	for i, start := range starts[:len(starts)-1] {
		end := starts[i+1]
		if end-start > c.pieceBytes && depth < yamlPieceDepth {
			if parent := yamlParent.FindSubmatch(text[start:end]); parent != nil && len(parent[1]) <= yamlParentBytesMax {
				if i > 0 && done < start && !flush(start) {
					return nil
				}
				// The library checks the name, and the comments before it.
				body := start + len(parent[0])
				if c.piece(text[done:body], 0) == nil {
					return nil
				}
				if value := c.mapping(text[body:end], skipped+lines.at(start), indent, depth+1); value != nil {
					n.fields, done = append(n.fields, field{string(parent[1]), value}), end
					continue
				}
			}
		}
		if (end-done > c.pieceBytes || end == len(text)) && !flush(end) {
			return nil
		}
	}
	if n.check() != nil {
		return nil
	}
	return n
}

// entryStarts returns the offsets of the lines that begin the entries of a block mapping, followed by len(text), and
// their indentation. That is -1 if the text does not look like a block mapping.
func entryStarts(text []byte) (starts []int, indent int) {
	indent, offset := -1, 0
	for line := range bytes.Lines(text) {
		content := bytes.TrimLeft(line, " ")
		spaces := len(line) - len(content)
		switch {
		case len(bytes.Trim(content, "\r\n")) == 0, content[0] == '#', indent >= 0 && spaces > indent:
		case spaces < indent, bytes.IndexByte([]byte("\t?:&!*<%"), content[0]) >= 0:
			return nil, -1
		case content[0] == '-' && (len(content) == 1 || content[1] <= ' '): // an element of a list
			if indent < 0 {
				return nil, -1
			}
		default:
			starts, indent = append(starts, offset), spaces
		}
		offset += len(line)
	}
	return append(starts, len(text)), indent
}

// piece parses consecutive entries that follow a number of lines.
func (c yamlCutter) piece(text []byte, skipped int) *node {
	root, err := chooseYAML(text, 0)
	if err != nil || root.Kind != yaml.MappingNode || root.Style != 0 {
		return nil
	}
	shiftLines(root, skipped)
	n, err := convertYAML(root, c.merges)
	if err != nil {
		return nil
	}
	return n
}

func shiftLines(y *yaml.Node, lines int) {
	y.Line += lines
	for _, child := range y.Content {
		shiftLines(child, lines)
	}
}
