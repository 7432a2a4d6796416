package folder

import (
	"path/filepath"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
)

// A formatSpec describes a format of documents. It has either tree or flat.
type formatSpec struct {
	format fileformat.Format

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

// formats has the readers of fileformat.Documents, in the same order.
var formats = []formatSpec{
	{
		format: fileformat.YAML, multiple: true, writable: true,
		tree:  func(in input) (*node, error) { return readYAML(in.text, in.number) },
		check: checkYAML,
	},
	{
		format: fileformat.JSON, writable: true,
		tree:  func(in input) (*node, error) { return parseJSON(in.text) },
		check: checkJSON,
	},
	{
		format: fileformat.Env, writable: true,
		flat: func(d *Document, in input) error { return d.readEnv(string(in.text), in.titled, in.ambiguities) },
	},
	{
		format: fileformat.TOML,
		tree:   func(in input) (*node, error) { return parseTOML(in.text) },
		check:  checkTOML,
	},
	{
		format: fileformat.INI,
		tree:   func(in input) (*node, error) { return parseINI(string(in.text), in.ambiguities) },
	},
	{
		format: fileformat.Properties, multiple: true,
		flat: func(d *Document, in input) error { return d.readProperties(string(in.text), in.number, in.ambiguities) },
	},
}

// The document formats that the functions named on each line accept.
var (
	Writable  = formatsWith(func(s formatSpec) bool { return s.writable })                  // Encode
	Nestable  = formatsWith(func(s formatSpec) bool { return s.writable && s.tree != nil }) // Encoder, EncodeNested
	Checkable = formatsWith(func(s formatSpec) bool { return s.check != nil })              // CheckSyntax

	multiDocument = formatsWith(func(s formatSpec) bool { return s.multiple })
)

func formatsWith(property func(formatSpec) bool) (selected fileformat.List) {
	for _, spec := range formats {
		if property(spec) {
			selected = append(selected, spec.format)
		}
	}
	return selected
}

// specOf returns the description of a format, which is zero if it is not a format of documents.
func specOf(f fileformat.Format) formatSpec {
	for _, spec := range formats {
		if spec.format == f {
			return spec
		}
	}
	return formatSpec{}
}

// FormatOf returns the writable format that a file name indicates.
func FormatOf(path string) (fileformat.Format, bool) { return Writable.Match(filepath.Base(path)) }
