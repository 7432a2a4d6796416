package folder

import (
	"errors"
	"io"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// yaml11Literal matches the text that only parsers of YAML 1.1, such as PyYAML, read as a boolean, a number or a
// time, or cannot read as a value.
var yaml11Literal = regexp.MustCompile(
	`^(?:[Yy]es|YES|[Nn]o|NO|[Oo]n|ON|[Oo]ff|OFF|=|<<|[-+]?\d[\d_]*(?::[0-5]?\d)+(?:\.[\d_]*)?|` +
		`[-+]?0(?:x[\da-fA-F_]+|b[01_]+)|[-+]?(?:\d[\d_]*\.|\.\d)[\d_]*(?:[eE][-+]\d+)?|` +
		`\d{4}-\d\d-\d\d|\d{4}-\d\d?-\d\d?(?:[Tt]|[ \t]+)\d\d?:\d\d:\d\d(?:\.\d*)?` +
		`(?:[ \t]*(?:Z|[-+]\d\d?(?::\d\d)?))?)$`)

// isTyped reports whether a YAML parser reads unquoted text as something other than a string.
func isTyped(text string) bool {
	plain := yaml.Node{Kind: yaml.ScalarNode, Value: text}
	return plain.ShortTag() != "!!str" || yaml11Literal.MatchString(text)
}

// yamlText returns a node that YAML parsers read back as the same string.
func yamlText(text string) *yaml.Node {
	n := &yaml.Node{}
	n.SetString(text) // with quotes where another type would be read
	// The library writes block scalars that it cannot read back if they begin with a tab.
	tabbed := strings.Contains(text, "\n") && strings.HasPrefix(strings.TrimLeft(text, "\n"), "\t")
	if tabbed || !isText(text) || yaml11Literal.MatchString(text) {
		n.Style = yaml.DoubleQuotedStyle
	}
	return n
}

func yamlName(name string) *yaml.Node {
	n := yamlText(name)
	if strings.Contains(name, "\n") {
		n.Style = yaml.DoubleQuotedStyle
	}
	return n
}

func writeYAML(w io.Writer, root *yaml.Node) error {
	e := yaml.NewEncoder(w)
	e.SetIndent(2)
	return errors.Join(e.Encode(root), e.Close())
}
