package program

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// BuildWithin builds a program of one file as if it were part of a source directory, whose packages it may import. It does not
// change that directory. The file imports them by this module's path, even if that source has another.
func BuildWithin(t testing.TB, source, file string) string {
	t.Helper()
	source, err := filepath.Abs(source)
	if err == nil {
		source, err = filepath.EvalSymlinks(source)
	}
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	overlay, binary := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "program")
	added := map[string]string{filepath.Join(source, "test", "guest", "main.go"): withImportsOf(t, source, file)}
	text, _ := json.Marshal(map[string]any{"Replace": added}) // strings always encode
	if err := os.WriteFile(overlay, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := statSources(); err != nil {
		t.Fatal(err)
	}
	run(t, Go(t.Context(), source, "build", "-buildvcs=false", "-ldflags=-s -w", "-overlay="+overlay, "-o", binary, "./test/guest"))
	return binary
}

// withImportsOf returns a copy of a Go file that imports the packages of a source directory instead of this module's.
func withImportsOf(t testing.TB, source, file string) string {
	t.Helper()
	current, err := root()
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	text = bytes.ReplaceAll(text, []byte(`"`+Module(t, current)), []byte(`"`+Module(t, source)))
	name := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(name, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

var moduleDirective = regexp.MustCompile(`(?m)^module (\S+)$`)

// Module returns the path of the module in a source directory. Earlier releases keep their path when this module is renamed.
func Module(t testing.TB, source string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(source, "go.mod"))
	match := moduleDirective.FindSubmatch(text)
	if match == nil {
		t.Fatalf("found no module in %s: %v", source, err)
	}
	return string(match[1])
}
