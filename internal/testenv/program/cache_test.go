package program

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestUpdate_BuildsOnlyAfterAChange(t *testing.T) {
	t.Setenv("HOME", t.TempDir()) // the cache is below one of these
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	source, binary := filepath.Join(t.TempDir(), "link"), ""
	write := func(name, text string) error { return os.WriteFile(filepath.Join(source, name), []byte(text), 0o600) }
	if err := errors.Join(os.Symlink(t.TempDir(), source), write("go.mod", "module example\n")); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		name   string
		change func() error
		want   string
	}{
		{"first build", func() error { return write("a.go", `package main; func main() { print("a") }`) }, "a"},
		{"edit of the same size", func() error { return write("a.go", `package main; func main() { print("b") }`) }, "b"},
		{"new file", func() error { return write("c.go", `package main; func init() { print("c") }`) }, "cb"},
		{"deleted file", func() error { return os.Remove(filepath.Join(source, "c.go")) }, "b"},
		{"deleted program", func() error { return os.Remove(binary) }, "b"},
	} {
		err := step.change()
		if err == nil {
			binary, err = update(source, ".", "example", "example")
		}
		if err != nil {
			t.Fatalf("%s: %v", step.name, err)
		}
		if out, err := exec.Command(binary).CombinedOutput(); string(out) != step.want || err != nil {
			t.Errorf("%s: the program prints %q (%v), want %q", step.name, out, err, step.want)
		}
		record := identify(binary + ".inputs")
		if _, err := update(source, ".", "example", "example"); err != nil || identify(binary+".inputs") != record {
			t.Errorf("%s: the next update builds it again (%v)", step.name, err)
		}
	}
}
