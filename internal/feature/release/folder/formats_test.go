package folder

import (
	"os"
	"regexp"
	"testing"
)

func TestFormats_AreComplete(t *testing.T) {
	for _, spec := range formats {
		if spec.title == "" || len(spec.patterns) == 0 || (spec.tree == nil) == (spec.flat == nil) {
			t.Errorf("%s needs a title, a pattern and one reader", spec.format)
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
		for _, name := range Readable.Names() {
			if !regexp.MustCompile(`\b` + name + `\b`).Match(text) {
				t.Errorf("%s does not list %s", file, name)
			}
		}
	}
}

func TestFormatOf_MatchesFileNames(t *testing.T) {
	for path, want := range map[string]struct{ written, read Format }{
		"a/b.yml":      {YAML, YAML},
		"B.JSON":       {"", JSON},
		".env":         {Env, Env},
		"a/.env.local": {Env, Env},
		".env.yaml":    {YAML, YAML},
		"my.cnf":       {"", INI},
		"a.toml/":      {},
		"a.toml/b":     {},
		"toml":         {},
	} {
		written, _ := FormatOf(path)
		read, _ := InputFormatOf(path)
		if written != want.written || read != want.read {
			t.Errorf("%s is written as %q and read as %q, want %+v", path, written, read, want)
		}
	}
}

func TestFormats_Enumerate(t *testing.T) {
	for got, want := range map[string]string{
		Formats{YAML}.String():                          "yaml",
		Formats{YAML, Env}.WithDirectory().String():     "yaml, env or dir",
		Formats{YAML, Properties}.Titles("and"):         "YAML and .properties",
		Formats{YAML, Env, Properties}.Extensions("or"): ".yaml, .env or .properties",
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
