package clientpkg

import (
	"archive/zip"
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestPythonVersion(t *testing.T) {
	for semantic, want := range map[string]string{
		"1.2.3": "1.2.3", "1.2.3-rc.1": "1.2.3rc1", "1.2.3-alpha2": "1.2.3a2", "1.2.3-beta.10+Site-4": "1.2.3b10+site.4",
		"1.2.3+7": "1.2.3+7", "1.2.3-5-gabc": "1.2.3.dev0+5.gabc", "1.2.3-rc+x": "1.2.3.dev0+rc.x",
	} {
		if got := pythonVersion(semantic); got != want {
			t.Errorf("%s: got %s, want %s", semantic, got, want)
		}
	}
}

// Package test/clients installs and runs all three packages.
func TestWrite_WithoutAJDKOmitsOnlyJava(t *testing.T) {
	t.Setenv("PATH", "")
	build := func() files {
		out := t.TempDir()
		if err := Write("../../..", out, "v1.2.3-rc.1"); !errors.Is(err, ErrNoJDK) {
			t.Fatalf("got %v, want %v", err, ErrNoJDK)
		}
		built, err := readFiles(out, "*")
		if err != nil {
			t.Fatal(err)
		}
		return built
	}
	const wheelName = "kvorum-1.2.3rc1-py3-none-any.whl"
	built := build()
	if want := []string{wheelName, "node-kvorum-1.2.3-rc.1.tgz"}; !slices.Equal(built.names(), want) {
		t.Fatalf("got %v, want %v", built.names(), want)
	}
	if !maps.EqualFunc(built, build(), bytes.Equal) {
		t.Error("two builds differ")
	}

	wheel, err := zip.NewReader(bytes.NewReader(built[wheelName]), int64(len(built[wheelName])))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"kvorum/py.typed":                            "",
		"kvorum-1.2.3rc1.dist-info/METADATA":         "\nVersion: 1.2.3rc1\nName: kvorum\n",
		"kvorum-1.2.3rc1.dist-info/RECORD":           "\nkvorum/py.typed,sha256=47DEQpj8HBSa-_TImW-5JCeuQeRkm5NMpJWZG3hSuFU,0\n",
		"kvorum-1.2.3rc1.dist-info/licenses/LICENSE": "Apache License",
	} {
		if text, err := fs.ReadFile(wheel, name); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %q: %v", name, want, err)
		}
	}
}
