package folder

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
)

func TestHistory_IsACommentOfDocumentsAndDirectories(t *testing.T) {
	id, other := strings.Repeat("ab", 16), strings.Repeat("cd", 16)
	f := Folder{Revision: 7, History: id, Keys: map[string]Entry{"k": {Value: []byte("x\n# history: " + other + "\n")}}}
	for _, format := range []fileformat.Format{fileformat.YAML, fileformat.Env} {
		text, err := Encode(f, format, "title")
		if err != nil {
			t.Fatal(err)
		}
		for want, text := range map[string][]byte{id: text, other: ReplaceHistory(text, other),
			"": ReplaceHistory(text, "")} {
			got, err := Decode(text, format)
			if err != nil || got.History != want || got.Revision != 7 ||
				string(got.Keys["k"].Value) != string(f.Keys["k"].Value) {
				t.Errorf("%s: want the history %q, got %+v, %v", format, want, got, err)
			}
		}
	}
	dir := t.TempDir()
	if _, err := Write(dir, f, nil); err != nil {
		t.Fatal(err)
	}
	if got, err := Read(dir); err != nil || got.History != id {
		t.Errorf("a directory: %+v, %v", got, err)
	}
}
