package folder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"testing"
)

// It runs for each change of a folder, so it must not examine each file. That would show as several allocations for each.
func TestRemoveAsides_ExaminesOnlyHiddenDirectories(t *testing.T) {
	const files = 200
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	err = errors.Join(root.Mkdir(asidePrefix+"1", 0o700), root.WriteFile(asidePrefix+"2", nil, 0o600), root.Mkdir("empty", 0o700))
	for i := range files {
		err = errors.Join(err, root.WriteFile(fmt.Sprint("key", i), nil, 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}

	if n := testing.AllocsPerRun(1, func() { removeAsides(root) }); n > 2*files {
		t.Errorf("%v allocations for %d files", n, files)
	}
	for name, want := range map[string]error{asidePrefix + "1": fs.ErrNotExist, asidePrefix + "2": nil, "empty": nil} {
		if _, err := root.Lstat(name); !errors.Is(err, want) {
			t.Errorf("%s: got the error %v, want %v", name, err, want)
		}
	}
}
