package folder

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

func TestWrite_RepairsDamage(t *testing.T) {
	f := folderOf(values{"a": "1", "b/c": "2"})
	write := func(dir, name, text string) error { return os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600) }
	for name, damage := range map[string]func(dir string) error{
		"deleted": func(dir string) error { return os.RemoveAll(filepath.Join(dir, "b")) },
		"edited":  func(dir string) error { return write(dir, "a", "9") },
		"power loss": func(dir string) error {
			return errors.Join(write(dir, "a", ""), write(dir, StateFile, ""), write(dir, stagedPrefix+"X", ""))
		},
		"zeroed": func(dir string) error {
			return errors.Join(write(dir, "a", "\x00"), write(dir, StateFile, "\x00\x00"))
		},
	} {
		for _, last := range []*Folder{nil, &f} {
			dir := t.TempDir()
			_, err := Write(dir, f, nil)
			if err := errors.Join(err, damage(dir), write(dir, "notes", "mine")); err != nil {
				t.Fatal(err)
			}
			if c, err := Write(dir, f, last); err != nil || c != (Changes{Written: 1}) {
				t.Errorf("%s: Write returns %+v, %v", name, c, err)
			}
			got, err := Read(dir)
			if want := (values{"a": "1", "b/c": "2", "notes": "mine"}); err != nil || !maps.Equal(valuesOf(got), want) {
				t.Errorf("%s: Read returns %q, %v", name, valuesOf(got), err)
			}
			if left, _ := filepath.Glob(filepath.Join(dir, stagedPrefix+"*")); len(left) > 0 {
				t.Errorf("%s: temporary files remain: %v", name, left)
			}
		}
	}
}
