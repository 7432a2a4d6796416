package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestRename_ReplacesThePathOutsideGeneratedCode(t *testing.T) {
	const generated, binary = "package a // example.org/old/a\n", "\x00example.org/old\n"
	files := []struct{ name, before, after string }{
		{"go.mod", "module example.org/old\n", "module example.com/team/new\n"},
		{
			"a.go", "package a\n\nimport (\n\t\"example.net/b\"\n\t\"example.org/old/c\"\n)\n",
			"package a\n\nimport (\n\t\"example.com/team/new/c\"\n\t\"example.net/b\"\n)\n",
		},
		{"a.md", "example.org/old-operator, example.org/old@v0", "example.org/old-operator, example.com/team/new@v0"},
		{"a.pb.go", generated, generated},
		{"a.db", binary, binary},
	}
	dir := t.TempDir()
	for _, f := range files {
		if err := os.WriteFile(filepath.Join(dir, f.name), []byte(f.before), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	commit := exec.Command("sh", "-c", "git init -q && git add . && git -c user.name=a -c user.email=a@localhost commit -qm a")
	commit.Dir = dir
	if out, err := commit.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	for _, invalid := range []string{"kvorum", "https://example.com/new", "example.com/new/v2"} {
		if changed, err := rename(dir, invalid); err == nil || changed > 0 {
			t.Errorf("%s: changed %d files, with the error %v", invalid, changed, err)
		}
	}
	if changed, err := rename(dir, "example.com/team/new"); err != nil || changed != 3 {
		t.Fatalf("changed %d files, with the error %v", changed, err)
	}
	if _, err := rename(dir, "example.com/third"); err == nil {
		t.Error("a checkout with changes was renamed")
	}
	for _, f := range files {
		if got, err := os.ReadFile(filepath.Join(dir, f.name)); err != nil || string(got) != f.after {
			t.Errorf("%s: got %q, %v, want %q", f.name, got, err, f.after)
		}
	}
}
