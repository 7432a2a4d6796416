package folder

import (
	"bytes"
	"errors"
	"fmt"
	"path"
	"regexp"
	"strings"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/system/textfile"
)

// Options control how a document is read. The zero value reads a single document in UTF-8, or in UTF-16 with a byte order mark.
type Options struct {
	Encoding    string // character encoding, such as "gbk"; a byte order mark takes precedence
	Document    int    // which document of a YAML or .properties file to read, counted from 1
	Nested      bool   // read the structure literally, even if it resembles an export or a dump
	SkipEmpty   bool   // ignore empty mappings
	RejectLists bool   // for callers that do not delete the keys that Document.Replaces reports
}

// A Document is a folder that was read from a file, with the facts that are needed to apply it.
type Document struct {
	Folder
	Warnings Warnings
	Origin   string // the folder that was exported, as PrintableLine shows it; "": not known
	Dump     bool   // the names are complete keys of another store; see StripPrefix
	UTF16    bool   // the file cannot be edited as ASCII text

	lists map[string]bool // the names whose value is a list
	empty map[string]bool // the keys that stand for an empty mapping

	skipped map[string]bool // the names of the files and directories that were not read
}

// Skips reports whether a name belongs to a file or directory that exists, but was not read.
func (d Document) Skips(name string) bool {
	for i := range len(name) {
		if name[i] == '/' && d.skipped[name[:i]] {
			return true
		}
	}
	return d.skipped[name]
}

// exportTitle matches the first line of a YAML or .env export.
var exportTitle = regexp.MustCompile(`\A# kvorum export (\S.*/|/|) ?\r?\n`)

// Parse reads a document. Its time and memory are linear in the size of text.
func Parse(text []byte, format fileformat.Format, o Options) (Document, error) {
	var found ambiguities
	d, err := parse(text, format, o, &found)
	if err == nil {
		d.Warnings = append(d.Warnings, found.warnings()...)
	}
	return d, err
}

func parse(data []byte, format fileformat.Format, o Options, ambiguities *ambiguities) (Document, error) {
	d := Document{Folder: Folder{Keys: map[string]Entry{}}}
	if o.Document != 0 && !multiDocument.Has(format) {
		return d, fmt.Errorf("only %s files have multiple documents, and the format is %s", multiDocument.Titles("and"), format)
	}
	text, err := toUTF8(data, o.Encoding)
	if err != nil {
		return d, err
	}
	d.UTF16 = bytes.IndexByte(data, 0) >= 0 // toUTF8 rejects this byte in every other encoding
	d.History = historyOf(text)
	title := exportTitle.FindSubmatch(text)
	if title != nil {
		d.Origin = string(title[1])
	}

	var root *node
	in := input{text: text, number: o.Document, titled: title != nil, ambiguities: ambiguities}
	switch spec := specOf(format); {
	case spec.tree != nil:
		root, err = spec.tree(in)
	case spec.flat != nil:
		err = spec.flat(&d, in)
	default:
		err = fmt.Errorf("unknown format %q: must be %s", format, fileformat.Documents)
	}
	if err != nil {
		return d, withPasteHint(err, text)
	}
	if root == nil {
		return d, nil
	}
	if err := newBudget(text).measure(root, 0, 0); err != nil {
		return d, err
	}
	switch literal := o.Nested || !Nestable.Has(format); {
	case literal:
	case root.isConsulDump():
		err = d.readConsulDump(root)
		return d, err
	case root.isEtcdDump():
		err = d.readEtcdDump(root)
		return d, err
	case root.isExport(title != nil):
		// In JSON, which has no title, that is the form of every export without a revision.
		ambiguities.addIf(format == fileformat.YAML && title == nil && !root.has("revision"), yamlTakenForExport, root.line)
		err = d.readExport(root, ambiguities)
		return d, err
	}
	if first := root.get("0"); root.kind == list && first.has("key") && first.has("value") && !o.Nested {
		return d, root.errorf("expected keys with values; if this is a file for 'consul kv import', add \"flags\": 0 to its first entry")
	}
	if root.kind != mapping {
		return d, root.errorf("expected keys with values, such as \"colour: blue\"")
	}
	d.lists, d.empty = map[string]bool{}, map[string]bool{}
	if err := d.flatten(root, "", o, ambiguities); err != nil {
		return d, err
	}
	d.addEmptyMappings()
	return d, nil
}

// jsonStart matches the beginning of a JSON object or of an array of objects.
var jsonStart = regexp.MustCompile(`^\s*(?:\[\s*)?\{`)

// GuessFormat returns the format of a document that has no name: JSON or YAML.
func GuessFormat(text []byte) fileformat.Format {
	if jsonStart.Match(textfile.Decode(text)) {
		return fileformat.JSON
	}
	return fileformat.YAML
}

// Place makes the names of a document relative to the folder with a prefix. strip, if not nil, is the prefix that the
// user wants removed from them. An empty document is rejected, because it is more likely a mistake than a request to
// prune every key.
func (d *Document) Place(prefix string, strip *string) error {
	switch {
	case len(d.Keys) == 0:
		return errors.New("there are no keys in it")
	case strip != nil:
		d.Revision = 0 // the revision applies only to the original names
		return d.StripPrefix(*strip)
	case d.Dump && d.StripPrefix(prefix) != nil:
		return &OutsideError{Prefix: prefix, Common: d.CommonFolder()}
	}
	return nil
}

// OutsideError reports a dump whose keys are not all below the folder to which it is applied.
type OutsideError struct {
	Prefix string
	Common string // the folder that contains the keys of the dump
}

func (e *OutsideError) Error() string {
	return fmt.Sprintf("the keys of this dump are not all below %q", e.Prefix)
}

// withPasteHint adds to a syntax error the traces that copying from a web page has left in the text.
func withPasteHint(err error, text []byte) error {
	if bytes.HasPrefix(bytes.TrimSpace(text), []byte("```")) {
		return fmt.Errorf("%w (the file begins with a Markdown code fence)", err)
	}
	if at := bytes.IndexRune(text, '\u00a0'); at >= 0 {
		lines := lineCounter{text: text}
		return fmt.Errorf("%w (line %d contains a no-break space, which may be the cause)", err, lines.at(at))
	}
	return err
}

// ParseDirectory reads the files below a directory, and warns of files that look like the backups of an editor.
func ParseDirectory(dir string, dotfiles bool) (Document, error) {
	f, skipped, err := readFiles(dir, dotfiles)
	d := Document{Folder: f, Origin: PrintableLine(f.Prefix), skipped: map[string]bool{}}
	for _, name := range f.Names() {
		if original, found := strings.CutSuffix(name, "~"); found {
			if _, exists := f.Keys[original]; exists {
				d.Warnings.addf("%q looks like an editor's backup file, and is read as a key", name)
			}
		}
	}
	for _, file := range skipped { // all of them, regardless of warningsMax
		if name, err := keyOf(file); err == nil { // otherwise no key has that file
			d.skipped[name] = true
		}
		reason := "a dot: add --dotfiles to include it"
		if isSkipped(path.Base(file), true) {
			reason = "two dots"
		}
		d.Warnings = append(d.Warnings, fmt.Sprintf("%q is skipped, because its name begins with %s", file, reason))
	}
	return d, err
}

// Warnings are sentences without a final period about one document.
type Warnings []string

// warningsMax is the number of warnings that are kept for one document.
const warningsMax = 20

func (w *Warnings) addf(format string, args ...any) {
	switch {
	case len(*w) < warningsMax:
		*w = append(*w, fmt.Sprintf(format, args...))
	case len(*w) == warningsMax:
		*w = append(*w, "further warnings are omitted")
	}
}

// Replaces reports whether the caller must delete a stored key that the document does not contain. A list of the
// document replaces the stored value and elements of its name.
func (d *Document) Replaces(name string) bool {
	for i := range len(name) {
		if name[i] != '/' || !d.lists[name[:i]] {
			continue
		}
		if index, _, _ := strings.Cut(name[i+1:], "/"); isIndex(index) {
			return true
		}
	}
	return d.lists[name]
}

// IsEmptyMapping reports whether a key stands for an empty mapping, as opposed to an empty value.
func (d *Document) IsEmptyMapping(name string) bool { return d.empty[name] }

// isIndex reports whether a name is a decimal number without leading zeros.
func isIndex(name string) bool {
	digits := name != "" && strings.Trim(name, "0123456789") == ""
	return digits && (name[0] != '0' || name == "0")
}
