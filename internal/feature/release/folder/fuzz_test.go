package folder

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
)

// FuzzDocument checks that a nested or .env export is either rejected or read back unchanged. The words of the input
// are the names and values.
func FuzzDocument(f *testing.F) {
	f.Add("l/0 a l/1/x 1.10 l-2 true keys/a $b")
	f.Add("header/cluster_id 1 header/revision 2 a.b 3 a_b 4")
	f.Fuzz(func(t *testing.T, words string) {
		keys := values{}
		for all := strings.Split(words, " "); len(all) > 1; all = all[2:] {
			keys[all[0]] = all[1]
		}
		for _, form := range []Form{{Format: fileformat.YAML, Nested: true}, {Format: fileformat.JSON, Nested: true}, {Format: fileformat.Env}} {
			text, err := form.Encode(folderOf(keys))
			if err != nil {
				continue
			}
			if got, err := Decode(text, form.Format); err != nil || !maps.Equal(keys, valuesOf(got)) {
				t.Fatalf("%q is read as %q, %v:\n%s", keys, valuesOf(got), err, text)
			}
		}
	})
}

func FuzzFileOf(f *testing.F) {
	f.Add("../a//%41/.b\xff", true, false)
	f.Add("../.git/./.env/.kvorum.yaml", false, true)
	f.Fuzz(func(t *testing.T, key string, isFolder, dotfiles bool) {
		_, _ = keyOf(key) // any name may be in a directory
		file := fileOf(key, isFolder, dotfiles)
		if got, err := keyOf(file); got != key || err != nil || !fs.ValidPath(file) {
			t.Fatalf("%q is the file %q, which is read as %q, %v", key, file, got, err)
		}
	})
}

func FuzzReadState(f *testing.F) {
	f.Add([]byte("revision: 2\nkeys: {a: {value: '', lease: 7f, ttl: 5}}\nfolder: /c/\nfiles: |-\n  a\n  b\n"))
	dir := f.TempDir()
	root, err := os.OpenRoot(dir)
	if err != nil {
		f.Fatal(err)
	}
	defer root.Close()
	f.Fuzz(func(t *testing.T, text []byte) {
		if err := os.WriteFile(filepath.Join(dir, StateFile), text, 0o600); err != nil {
			t.Fatal(err)
		}
		if s, err := readState(root); err == nil && s.Revision < 0 {
			t.Fatalf("the revision is %d", s.Revision)
		}
	})
}
