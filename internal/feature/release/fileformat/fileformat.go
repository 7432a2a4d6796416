// Package fileformat names the formats of configuration files, and recognizes them by a file's name. Their parsers are in package
// folder, so that the Go client links none.
package fileformat

import (
	"path/filepath"
	"slices"
	"strings"
)

// Format is how a folder is written.
type Format string

// The formats of documents, and that of a directory of files.
const (
	YAML       Format = "yaml"
	JSON       Format = "json"
	Env        Format = "env"
	TOML       Format = "toml"
	INI        Format = "ini"
	Properties Format = "properties"
	Directory  Format = "dir"
)

// Documents are all formats except Directory.
var Documents = List{YAML, JSON, Env, TOML, INI, Properties}

var descriptions = map[Format]struct {
	title    string   // the name of the format in a sentence
	patterns []string // the file names that select the format, for filepath.Match
}{
	YAML:       {"YAML", []string{"*.yaml", "*.yml"}},
	JSON:       {"JSON", []string{"*.json"}},
	Env:        {".env", []string{"*.env", ".env.*"}},
	TOML:       {"TOML", []string{"*.toml"}},
	INI:        {"INI", []string{"*.ini", "*.cnf"}},
	Properties: {".properties", []string{"*.properties"}},
}

// OfInput returns the format of a file that is read. It ignores the case of the name.
func OfInput(path string) (Format, bool) {
	_, name := filepath.Split(strings.ToLower(path))
	return Documents.Match(name)
}

// A List is some formats, in the order in which help texts name them.
type List []Format

// Match returns the first format that a file name indicates.
func (list List) Match(name string) (Format, bool) {
	for _, f := range list {
		for _, pattern := range descriptions[f].patterns {
			if matches, _ := filepath.Match(pattern, name); matches {
				return f, true
			}
		}
	}
	return "", false
}

// Has reports whether the list contains a format.
func (list List) Has(f Format) bool { return slices.Contains(list, f) }

// WithDirectory returns the list followed by Directory.
func (list List) WithDirectory() List { return append(slices.Clone(list), Directory) }

// Names returns the values of --format that select the formats.
func (list List) Names() []string {
	var names []string
	for _, f := range list {
		names = append(names, string(f))
	}
	return names
}

// String returns the names as in "yaml, json or env".
func (list List) String() string { return enumerate(list.Names(), "or") }

// Titles returns the formats for a sentence, as in "YAML, JSON or .env".
func (list List) Titles(conjunction string) string {
	var titles []string
	for _, f := range list {
		titles = append(titles, descriptions[f].title)
	}
	return enumerate(titles, conjunction)
}

// Extensions returns the usual extension of each format, as in ".yaml, .json or .env".
func (list List) Extensions(conjunction string) string {
	var extensions []string
	for _, f := range list {
		extensions = append(extensions, filepath.Ext(descriptions[f].patterns[0]))
	}
	return enumerate(extensions, conjunction)
}

func enumerate(words []string, conjunction string) string {
	last := len(words) - 1
	if last < 1 {
		return strings.Join(words, "")
	}
	return strings.Join(words[:last], ", ") + " " + conjunction + " " + words[last]
}
