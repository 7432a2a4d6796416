package folder

import (
	"os"
	"regexp"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
)

func TestFormats_AreComplete(t *testing.T) {
	for _, format := range fileformat.Documents {
		spec, alone := specOf(format), fileformat.List{format}
		if alone.Titles("") == "" || alone.Extensions("") == "" || (spec.tree == nil) == (spec.flat == nil) {
			t.Errorf("%s needs a title, a pattern and one reader", format)
		}
		if _, err := Encode(folderOf(values{"a": "b"}), spec.format, ""); (err == nil) != spec.writable {
			t.Errorf("%s: writable is %t, but Encode returns %v", spec.format, spec.writable, err)
		}
	}
}

// These files cannot derive their lists from the table.
func TestFormats_AreListedInTheConsoleAndTheManual(t *testing.T) {
	for _, file := range []string{"console/src/pages/folder.jsx", "docs/reference/api.md", "docs/reference/file-formats.md", "docs/openapi.yaml"} {
		text, err := os.ReadFile("../../../../" + file)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range fileformat.Documents.Names() {
			if !regexp.MustCompile(`\b` + name + `\b`).Match(text) {
				t.Errorf("%s does not list %s", file, name)
			}
		}
	}
}

func TestFormatOf_MatchesFileNames(t *testing.T) {
	for path, want := range map[string]struct{ written, read fileformat.Format }{
		"a/b.yml":      {fileformat.YAML, fileformat.YAML},
		"B.JSON":       {"", fileformat.JSON},
		".env":         {fileformat.Env, fileformat.Env},
		"a/.env.local": {fileformat.Env, fileformat.Env},
		".env.yaml":    {fileformat.YAML, fileformat.YAML},
		"my.cnf":       {"", fileformat.INI},
		"a.toml/":      {},
		"a.toml/b":     {},
		"toml":         {},
	} {
		written, _ := FormatOf(path)
		read, _ := fileformat.OfInput(path)
		if written != want.written || read != want.read {
			t.Errorf("%s is written as %q and read as %q, want %+v", path, written, read, want)
		}
	}
}

func TestFormats_Enumerate(t *testing.T) {
	for got, want := range map[string]string{
		fileformat.List{fileformat.YAML}.String():                                                "yaml",
		fileformat.List{fileformat.YAML, fileformat.Env}.WithDirectory().String():                "yaml, env or dir",
		fileformat.List{fileformat.YAML, fileformat.Properties}.Titles("and"):                    "YAML and .properties",
		fileformat.List{fileformat.YAML, fileformat.Env, fileformat.Properties}.Extensions("or"): ".yaml, .env or .properties",
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
