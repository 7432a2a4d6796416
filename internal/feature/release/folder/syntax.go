package folder

import (
	"encoding/json"
	"errors"
	"fmt"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/system/textfile"
)

// SyntaxBytesMax is the size up to which CheckSyntax parses a value.
const SyntaxBytesMax = 1 << 20

// SyntaxOf returns the format that the extension of a key names, if CheckSyntax supports it.
func SyntaxOf(key string) (fileformat.Format, bool) {
	format, _ := fileformat.OfInput(key)
	return format, Checkable.Has(format)
}

// CheckSyntax returns the first syntax error in a value that another program will read. Unlike Parse, it accepts
// whatever the format allows, such as YAML tags and multiple documents, and nothing else, such as comments in JSON.
func CheckSyntax(value []byte, format fileformat.Format) error {
	if len(value) > SyntaxBytesMax || !Checkable.Has(format) {
		return nil
	}
	if utf8.Valid(value) { // a value is stored as it is, so UTF-16 must not pass for UTF-8
		value = textfile.Decode(value)
	}
	return specOf(format).check(value)
}

func checkJSON(text []byte) error {
	err := json.Unmarshal(text, new(json.RawMessage))
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		lines := lineCounter{text: text}
		return fmt.Errorf("line %d: not JSON: %w", lines.at(max(0, int(syntax.Offset)-1)), err)
	}
	return err
}

func checkTOML(text []byte) error {
	if !utf8.Valid(text) {
		return errors.New("not TOML: the text is not UTF-8")
	}
	_, err := parseTOML(text)
	return err
}

func checkYAML(text []byte) error {
	for document, err := range yamlDocuments(text) {
		if err != nil {
			return err
		}
		if err := checkUnique(document); err != nil {
			return err
		}
	}
	return nil
}

// checkUnique returns an error if a mapping has a name twice. It does not follow aliases.
func checkUnique(y *yaml.Node) error {
	seen := map[[2]string]bool{}
	for i, child := range y.Content {
		if y.Kind == yaml.MappingNode && i%2 == 0 && child.Kind == yaml.ScalarNode {
			name := [2]string{child.Tag, child.Value}
			if seen[name] {
				return fmt.Errorf("line %d: not YAML: %.80q is given twice", child.Line, child.Value)
			}
			seen[name] = true
		}
		if err := checkUnique(child); err != nil {
			return err
		}
	}
	return nil
}
