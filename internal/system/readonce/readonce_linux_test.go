package readonce

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFile_RemembersAPipe(t *testing.T) {
	for _, content := range []string{"first", "second", ""} { // The pipes reuse one file descriptor, and so one name.
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(w, content)
		w.Close()
		for range 2 {
			got, err := File(fmt.Sprint("/dev/fd/", r.Fd()))
			if string(got) != content || (content == "") != strings.Contains(fmt.Sprint(err), "empty pipe") {
				t.Errorf("read %q, %v; want %q", got, err, content)
			}
		}
		r.Close()
	}
}

func TestFile_RereadsARegularFile(t *testing.T) {
	name := filepath.Join(t.TempDir(), "file")
	for _, content := range []string{"first", "", "second"} {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := File(name); string(got) != content || err != nil {
			t.Errorf("read %q, %v; want %q", got, err, content)
		}
	}
}
