package folder

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// yaml12Directive matches "%YAML 1.2" before a document, except for the last digit.
var yaml12Directive = regexp.MustCompile(`(?m)^(%YAML[ \t]+1\.)2((?:\s+(?:[#%].*)?)*^---)`)

// yamlDocuments yields the documents of a stream, and ends after an error. It adds two features of YAML 1.2 that the
// library lacks: the directive that names this version, and the escape \/.
func yamlDocuments(text []byte) iter.Seq2[*yaml.Node, error] {
	if bytes.Contains(text, []byte("%YAML")) {
		text = yaml12Directive.ReplaceAll(text, []byte("${1}1$2"))
	}
	// Only the parser knows whether \/ is in double quotes, so it gets \\ and a marker, which is valid everywhere.
	marker := ""
	if bytes.Contains(text, []byte(`\/`)) {
		marker = rand.Text()
		text = []byte(strings.NewReplacer(`\\`, `\\`, `\/`, `\\`+marker).Replace(string(text)))
	}
	return func(yield func(*yaml.Node, error) bool) {
		for d := yaml.NewDecoder(bytes.NewReader(text)); ; {
			var document yaml.Node
			if err := d.Decode(&document); errors.Is(err, io.EOF) {
				return
			} else if err != nil {
				yield(nil, yamlError(text, err))
				return
			}
			if marker != "" {
				restoreSlashes(&document, marker)
			}
			if !yield(&document, nil) {
				return
			}
		}
	}
}

func restoreSlashes(y *yaml.Node, marker string) {
	if y.Style&yaml.DoubleQuotedStyle != 0 {
		y.Value = strings.ReplaceAll(y.Value, `\`+marker, "/")
	} else {
		y.Value = strings.ReplaceAll(y.Value, `\\`+marker, `\/`)
	}
	for _, child := range y.Content {
		restoreSlashes(child, marker)
	}
}

var (
	yamlUnknownAnchor = regexp.MustCompile(`^unknown anchor '(.*)' referenced`)
	yamlControl       = regexp.MustCompile(`[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x{84}\x{86}-\x{9f}\x{fffe}\x{ffff}]`)
)

// yamlError adds the usual cause of an error, and its line if the library names none.
func yamlError(text []byte, err error) error {
	message := strings.TrimPrefix(err.Error(), "yaml: ")
	for i, line := range strings.Split(string(text), "\n") {
		if strings.HasPrefix(strings.TrimLeft(line, " "), "\t") && strings.Contains(message, "cannot start any token") {
			return fmt.Errorf("line %d begins with a tab: YAML is indented with spaces", i+1)
		}
	}
	offset := 0 // the library omits the number of the first line
	switch anchor := yamlUnknownAnchor.FindStringSubmatch(message); {
	case strings.HasPrefix(message, "line "), strings.Contains(message, "UTF-8"):
		return fmt.Errorf("not YAML: %s", message)
	case anchor != nil:
		offset = max(0, bytes.Index(text, []byte("*"+anchor[1])))
		message += ": put text that begins with * in quotes"
	case strings.HasPrefix(message, "control characters"):
		if at := yamlControl.FindIndex(text); at != nil {
			offset = at[0]
		}
	}
	lines := lineCounter{text: text}
	return fmt.Errorf("not YAML: line %d: %s", lines.at(offset), message)
}
