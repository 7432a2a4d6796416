package folder

import (
	"bytes"
	"fmt"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
)

// An Encoder writes a YAML or JSON export in pages, so that the folder need not be held in memory. The export is the
// concatenation of the results of Page, followed by the result of End.
type Encoder struct {
	Format fileformat.Format
	Title  string // a comment for the first line
	Begun  bool   // an earlier page had keys
}

// Page encodes the next keys. Revision and History of the first page that has keys go into the header.
func (e *Encoder) Page(f Folder) ([]byte, error) {
	if len(f.Keys) == 0 {
		return nil, nil
	}
	var out bytes.Buffer
	first := !e.Begun
	e.Begun = true
	switch e.Format {
	case fileformat.YAML:
		if first {
			out.WriteString(e.yamlHeader(f) + "keys:\n")
		}
		err := writeYAMLKeys(&out, f)
		return out.Bytes(), err
	case fileformat.JSON:
		if first {
			out.WriteString(jsonHeader(f) + "\n")
		} else {
			out.WriteString(",\n")
		}
		err := writeJSONKeys(&out, f)
		return out.Bytes(), err
	}
	return nil, fmt.Errorf("unknown format %q: must be %s", e.Format, Nestable)
}

// End returns the end of the export. If no page had keys, that is a whole document with the header of f.
func (e *Encoder) End(f Folder) []byte {
	switch {
	case e.Format == fileformat.JSON && e.Begun:
		return []byte("\n  }\n}\n")
	case e.Format == fileformat.JSON:
		return []byte(jsonHeader(f) + "}\n}\n")
	case e.Begun:
		return nil
	}
	return []byte(e.yamlHeader(f) + "keys: {}\n")
}

func (e *Encoder) yamlHeader(f Folder) (header string) {
	if e.Title != "" {
		header = "# " + PrintableLine(e.Title) + "\n"
	}
	if f.Revision > 0 {
		header += f.historyLine() + fmt.Sprintf("revision: %d\n", f.Revision)
	}
	return header
}

func jsonHeader(f Folder) string {
	header := "{\n"
	if f.Revision > 0 {
		header += fmt.Sprintf("  \"revision\": %d,\n", f.Revision)
	}
	return header + `  "keys": {`
}

// ExportTitle returns the title by which Parse recognizes an export of a folder.
func ExportTitle(prefix string) string { return "kvorum export " + prefix }
