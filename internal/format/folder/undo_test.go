package folder

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/internal/base/durable"
)

// The index has the format of commit 709e6f31, which every later version must read.
const storedIndex = `{"trial":{"folder":"c","history":"h","release":2},"paths":{".kvorum.yaml":1,"a":5,"d":2,"d/x":3,"e":0,"e/y":0}}`

func TestUndo_ContinuesARestorationAfterACrash(t *testing.T) {
	before := values{"a": "1", "d/x": "1"}
	moves := [][2]string{{".1", StateFile}, {".5", "a"}, {".2", "d"}, {".3", "d/x"}}
	for done := range len(moves) + 1 {
		dir := t.TempDir()
		_, first := Write(dir, folderOf(before), nil)
		_, second := WriteWith(WriteOptions{Trial: Trial{"c", "h", 2}}, dir, folderOf(values{"a": "2", "e/y": "2"}), nil)
		index, err := os.ReadFile(filepath.Join(dir, undoName, undoIndex))
		for _, move := range moves[:done] {
			err = errors.Join(err, os.Rename(filepath.Join(dir, undoName, move[0]), filepath.Join(dir, move[1])))
		}
		if err := errors.Join(first, second, err); err != nil || string(index) != storedIndex {
			t.Fatalf("the index is %s: %v", index, err)
		}
		if changed, err := DirectoryUndo(durable.Replacer{}, dir).Restore(); !changed || err != nil {
			t.Fatalf("after %d moves, Restore returns %v, %v", done, changed, err)
		}
		entries, _ := os.ReadDir(dir)
		if got, err := Read(dir); err != nil || !maps.Equal(valuesOf(got), before) || len(entries) != 3 {
			t.Errorf("after %d moves, the directory has %v with %q: %v", done, entries, valuesOf(got), err)
		}
	}
}
