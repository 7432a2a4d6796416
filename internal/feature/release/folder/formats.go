package folder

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

// A formatSpec describes a format of documents. It has either tree or flat.
type formatSpec struct {
	format   Format
	title    string   // the name of the format in a sentence
	patterns []string // the file names that select the format, for filepath.Match

	tree  func(input) (*node, error)   // reads a format with nesting
	flat  func(*Document, input) error // reads a format without nesting
	check func(text []byte) error      // implements CheckSyntax; nil: values are not checked

	multiple bool // a file can contain several documents
	writable bool // List.Document can write the format; with tree, it can also hold an export or a dump
}

// input is a document for the reader of a format.
type input struct {
	text        []byte // in UTF-8
	number      int    // Options.Document
	titled      bool   // the text begins with the title of an export
	ambiguities *ambiguities
}

// formats describes all formats of documents. Help texts list them in this order, and the first matching pattern wins.
var formats = []formatSpec{
	{
		format: YAML, title: "YAML", patterns: []string{"*.yaml", "*.yml"}, multiple: true, writable: true,
		tree:  func(in input) (*node, error) { return readYAML(in.text, in.number) },
		check: checkYAML,
	},
	{
		format: JSON, title: "JSON", patterns: []string{"*.json"}, writable: true,
		tree:  func(in input) (*node, error) { return parseJSON(in.text) },
		check: checkJSON,
	},
	{
		format: Env, title: ".env", patterns: []string{"*.env", ".env.*"}, writable: true,
		flat: func(d *Document, in input) error { return d.readEnv(string(in.text), in.titled, in.ambiguities) },
	},
	{
		format: TOML, title: "TOML", patterns: []string{"*.toml"},
		tree:  func(in input) (*node, error) { return parseTOML(in.text) },
		check: checkTOML,
	},
	{
		format: INI, title: "INI", patterns: []string{"*.ini", "*.cnf"},
		tree: func(in input) (*node, error) { return parseINI(string(in.text), in.ambiguities) },
	},
	{
		format: Properties, title: ".properties", patterns: []string{"*.properties"}, multiple: true,
		flat: func(d *Document, in input) error { return d.readProperties(string(in.text), in.number, in.ambiguities) },
	},
}

// The document formats that the functions named on each line accept.
var (
	Readable  = formatsWith(func(formatSpec) bool { return true })                          // Parse
	Writable  = formatsWith(func(s formatSpec) bool { return s.writable })                  // Encode
	Nestable  = formatsWith(func(s formatSpec) bool { return s.writable && s.tree != nil }) // Encoder, EncodeNested
	Checkable = formatsWith(func(s formatSpec) bool { return s.check != nil })              // CheckSyntax

	multiDocument = formatsWith(func(s formatSpec) bool { return s.multiple })
)

func formatsWith(property func(formatSpec) bool) (selected Formats) {
	for _, spec := range formats {
		if property(spec) {
			selected = append(selected, spec.format)
		}
	}
	return selected
}

// spec returns the description of a format, which is zero if it is not a format of documents.
func (f Format) spec() formatSpec {
	for _, spec := range formats {
		if spec.format == f {
			return spec
		}
	}
	return formatSpec{}
}

// FormatOf returns the writable format that a file name indicates.
func FormatOf(path string) (Format, bool) { return Writable.match(filepath.Base(path)) }

// InputFormatOf is like FormatOf for a file that is read. It knows more formats, and ignores case.
func InputFormatOf(path string) (Format, bool) {
	_, name := filepath.Split(strings.ToLower(path))
	return Readable.match(name)
}

// Formats is a list of formats.
type Formats []Format

func (list Formats) match(name string) (Format, bool) {
	for _, f := range list {
		for _, pattern := range f.spec().patterns {
			if matches, _ := filepath.Match(pattern, name); matches {
				return f, true
			}
		}
	}
	return "", false
}

// Has reports whether the list contains a format.
func (list Formats) Has(f Format) bool { return slices.Contains(list, f) }

// WithDirectory returns the list followed by Directory.
func (list Formats) WithDirectory() Formats { return append(slices.Clone(list), Directory) }

// Names returns the values of --format that select the formats.
func (list Formats) Names() []string {
	var names []string
	for _, f := range list {
		names = append(names, string(f))
	}
	return names
}

// String returns the names as in "yaml, json or env".
func (list Formats) String() string { return enumerate(list.Names(), "or") }

// Titles returns the formats for a sentence, as in "YAML, JSON or .env".
func (list Formats) Titles(conjunction string) string {
	var titles []string
	for _, f := range list {
		titles = append(titles, f.spec().title)
	}
	return enumerate(titles, conjunction)
}

// Extensions returns the usual extension of each format, as in ".yaml, .json or .env".
func (list Formats) Extensions(conjunction string) string {
	var extensions []string
	for _, f := range list {
		extensions = append(extensions, filepath.Ext(f.spec().patterns[0]))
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
