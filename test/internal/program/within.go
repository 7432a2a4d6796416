package program

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
)

// BuildWithin builds a program of one file as if it were part of a source directory, whose packages it may import. It does not
// change that directory.
func BuildWithin(t testing.TB, source, file string) string {
	t.Helper()
	absolute := func(name string) string {
		name, err := filepath.Abs(name)
		if err == nil {
			name, err = filepath.EvalSymlinks(name)
		}
		if err != nil {
			t.Fatal(err)
		}
		return name
	}
	source, dir := absolute(source), t.TempDir()
	overlay, binary := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "program")
	added := map[string]string{filepath.Join(source, "test", "guest", "main.go"): absolute(file)}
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
