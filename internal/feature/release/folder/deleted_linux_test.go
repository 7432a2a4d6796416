package folder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
)

// The sample has the format of commit a624f99b, which every later version must read. It takes a user and a group.
const storedDeletions = `[{"path":"d/","mode":4194792,"uid":%[1]d,"gid":%[2]d},{"path":"d/x","mode":384,"uid":%[1]d,"gid":%[2]d}]`

func TestWrite_RemembersOnlyTheCustomAccessOfDeletedFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	write := func(v values) error {
		_, err := WriteWith(WriteOptions{RemembersAccess: true}, ".", folderOf(v), nil)
		return err
	}
	all, few := values{"a": "1", "b": "1", "d/x": "secret"}, values{"a": "1"}
	for _, step := range []struct {
		dir, file fs.FileMode
		record    string
	}{{fs.ModeSetgid | 0o750, 0o600, fmt.Sprintf(storedDeletions, os.Geteuid(), os.Getegid())}, {0o755, 0o644, "[]"}} {
		err := errors.Join(write(all), os.Chmod("d", step.dir), os.Chmod("d/x", step.file), write(few))
		if record, _ := os.ReadFile(".kvorum-deleted"); err != nil || string(record) != step.record {
			t.Fatalf("the record is %s: %v", record, err)
		}
		if err := write(all); err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]fs.FileMode{"d": fs.ModeDir | step.dir, "d/x": step.file} {
			if info, err := os.Stat(name); err != nil || info.Mode() != want {
				t.Errorf("%s is %v, %v; want %v", name, info, err, want)
			}
		}
	}
	if err := errors.Join(os.WriteFile(deletedFile, []byte("["), 0o600), write(few)); !strings.Contains(fmt.Sprint(err), "delete it") {
		t.Errorf("with a damaged record: %v", err)
	}
}
