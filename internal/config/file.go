package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/internal/system/readonce"
)

// readFile reads a configuration file in etcd's format: YAML (or JSON, which is
// YAML) with the names of the flags and some nested blocks as keys.
func (p *parser) readFile(path string) error {
	data, err := readonce.File(path)
	if err != nil {
		return fmt.Errorf("config: --config-file: %w", err)
	}
	return p.parseFile(path, data)
}

// parseFile reads all settings of a file, or returns an error: a server that starts with some of them may
// use another data directory, and is then a new, empty cluster.
func (p *parser) parseFile(path string, data []byte) error {
	if line := variableLine(data); line > 0 {
		return fmt.Errorf("config: %s:%d: this is a file of environment variables: systemd reads it for the server with EnvironmentFile=%[1]s, and --config-file expects settings such as \"name: value\"", path, line)
	}
	top, err := onlyDocument(path, data)
	if err != nil || top == nil {
		return err
	}
	if top.Kind != yaml.MappingNode {
		return fmt.Errorf("config: %s:%d: expected settings such as \"name: value\"", path, top.Line)
	}
	keys := make(map[string]string) // key in the file → name of the setting
	for _, name := range p.names() {
		keys[name] = name
	}
	blocks := make(map[string]bool)
	for _, row := range p.rows() {
		for _, key := range row.keys {
			keys[key] = row.name
			block, _, _ := strings.Cut(key, ".")
			blocks[block] = true
		}
	}
	r := fileReader{p: p, path: path, keys: keys, blocks: blocks}
	r.mapping("", top)
	return errors.Join(r.errs...)
}

// onlyDocument returns the content of a file, or nil if there is none. In YAML, a document ends at a line "---",
// and also where a line is less indented than the first one. What follows would be lost.
func onlyDocument(path string, data []byte) (*yaml.Node, error) {
	documents := yaml.NewDecoder(bytes.NewReader(data))
	var top *yaml.Node
	for {
		var doc yaml.Node
		err := documents.Decode(&doc)
		switch {
		case err == io.EOF:
			return top, nil
		case err != nil:
			return nil, explainYAML(path, data, top, err)
		case doc.Kind == 0 || doc.Content[0].Tag == "!!null": // nothing but comments
		case top != nil:
			return nil, fmt.Errorf("config: %s:%d: only the settings before this line would be used, because a second document begins here: delete the line \"---\"", path, doc.Content[0].Line)
		default:
			top = doc.Content[0]
		}
	}
}

var yamlLine = regexp.MustCompile(`^yaml: (line (\d+): )?`)

// explainYAML returns an error of the YAML parser with the line of the file and, for the most frequent slips,
// the reason. top is the document before the error, or nil.
func explainYAML(path string, data []byte, top *yaml.Node, err error) error {
	for i, line := range bytes.Split(data, []byte("\n")) {
		indentation := line[:len(line)-len(bytes.TrimLeft(line, " \t"))]
		if bytes.IndexByte(indentation, '\t') >= 0 && len(bytes.TrimSpace(line)) > 0 {
			return fmt.Errorf("config: %s:%d: the line begins with a tab: use spaces", path, i+1)
		}
		if bytes.HasPrefix(line, []byte("```")) {
			return fmt.Errorf("config: %s:%d: the line begins with ```, a Markdown code fence: delete it", path, i+1)
		}
		if bytes.Contains(line, []byte("\u00a0")) {
			return fmt.Errorf("config: %s:%d: the line contains a no-break space, which looks like a space: type it again", path, i+1)
		}
		if top != nil && top.Column > 1 && i >= top.Line && len(indentation) < top.Column-1 && startsContent(line[len(indentation):]) {
			return fmt.Errorf("config: %s:%d: reading stopped here, because the preceding settings are indented by %d: indent all settings equally", path, i+1, top.Column-1)
		}
	}
	what := yamlLine.FindStringSubmatch(err.Error())
	text := strings.TrimPrefix(err.Error(), what[0])
	line, _ := strconv.Atoi(what[2])
	if strings.HasPrefix(text, "did not find expected") {
		line++ // the parser counts from 0, its scanner from 1
	}
	switch {
	case top != nil:
		return fmt.Errorf("config: %s:%d: reading stopped here, because the settings end before this line (%s)", path, line, text)
	case line == 0:
		return fmt.Errorf("config: %s: %s", path, text)
	}
	return fmt.Errorf("config: %s:%d: %s", path, line, text)
}

func startsContent(line []byte) bool {
	line = bytes.TrimSpace(line)
	return len(line) > 0 && line[0] != '#'
}

type fileReader struct {
	p      *parser
	path   string
	keys   map[string]string
	blocks map[string]bool
	errs   []error
}

func (r *fileReader) refuse(at, why string) {
	r.errs = append(r.errs, fmt.Errorf("config: %s: %s", at, why))
}

// mapping reads the settings of a mapping node. within is the name of the
// enclosing block with a dot, or "".
func (r *fileReader) mapping(within string, m *yaml.Node) {
	for i := 0; i+1 < len(m.Content); i += 2 {
		key, node := m.Content[i], target(m.Content[i+1])
		full := within + key.Value
		at := fmt.Sprintf("%s:%d: %s", r.path, key.Line, full)
		name, known := r.keys[full]
		switch {
		case within == "" && r.blocks[full] && node.Kind == yaml.MappingNode:
			r.mapping(full+".", node)
		case within == "" && r.blocks[full] && node.Tag == "!!null":
		case !known:
			r.p.unknown(at+": unknown setting", r.meant(within, key.Value), suggest(full, sortedKeys(r.keys)))
		case name == "config-file":
			r.p.note(slog.LevelWarn, "%s: ignored in a configuration file", at)
		case isEmpty(node):
			// An empty value means the default: sample files list every key.
		case node.Kind == yaml.ScalarNode:
			r.p.give(given{name: name, text: node.Value, number: decimal(node), from: at, rank: rankFile})
		case node.Kind == yaml.SequenceNode:
			items := []string{}
			for _, item := range node.Content {
				item = target(item)
				if item.Kind != yaml.ScalarNode {
					r.refuse(fmt.Sprintf("%s:%d: %s", r.path, item.Line, full), "expected a value in this list, such as \"- m1=http://10.0.0.1:2380\"")
				} else if !isEmpty(item) {
					items = append(items, item.Value)
				}
			}
			r.p.give(given{name: name, items: items, from: at, rank: rankFile})
		default:
			r.refuse(at, "expected a value, not a block")
		}
	}
}

// meant returns the key or block that an unknown key nearly matches, or "". Within a block, the name of the block is not compared,
// because its length would permit too many differences. A setting that is indented into a block by mistake matches too.
func (r *fileReader) meant(within, key string) string {
	var known []string
	for _, full := range slices.Concat(sortedKeys(r.keys), sortedKeys(r.blocks)) {
		if name, ok := strings.CutPrefix(full, within); ok {
			known = append(known, name)
		}
	}
	if name := nearlyMatching(key, known); name != "" {
		return within + name
	}
	if slices.ContainsFunc(r.p.rows(), func(row setting) bool { return row.name == key }) {
		return key + ", which belongs outside the block"
	}
	return ""
}

func target(node *yaml.Node) *yaml.Node {
	if node.Kind == yaml.AliasNode {
		return node.Alias
	}
	return node
}

func isEmpty(node *yaml.Node) bool {
	return node.Tag == "!!null" || (node.Kind == yaml.ScalarNode && node.Value == "")
}

// decimal returns the value of an integer, or "" for other nodes. YAML also has 1_000, 0x10, and 010 for 8.
func decimal(node *yaml.Node) string {
	var n int64
	if node.Tag != "!!int" || node.Decode(&n) != nil {
		return ""
	}
	return strconv.FormatInt(n, 10)
}
