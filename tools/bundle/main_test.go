package main

import (
	"bytes"
	"compress/gzip"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	source = "../../console/src"
	target = "../../internal/server/api/console/dist"

	compressedBytesMax = 150 << 10
)

func TestDistIsCurrent(t *testing.T) {
	files, err := build(source)
	if err != nil {
		t.Fatal(err)
	}
	entries, err := os.ReadDir(target)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		committed, err := os.ReadFile(filepath.Join(target, entry.Name()))
		if err != nil {
			t.Fatal(err)
		}
		if built, ok := files[entry.Name()]; !ok || !bytes.Equal(built, committed) {
			t.Errorf("internal/server/api/console/dist/%s is not what console/src builds: run make console", entry.Name())
		}
		delete(files, entry.Name())
	}
	for name := range files {
		t.Errorf("internal/server/api/console/dist/%s is missing: run make console", name)
	}
}

func TestConsoleIsSmall(t *testing.T) {
	entries, err := os.ReadDir(target)
	if err != nil {
		t.Fatal(err)
	}
	var compressed bytes.Buffer
	for _, entry := range entries {
		if entry.Name() == "licences.txt" { // loaded only on request
			continue
		}
		content, err := os.ReadFile(filepath.Join(target, entry.Name()))
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(entry.Name(), ".woff2") { // compressed already
			compressed.Write(content)
			continue
		}
		z := gzip.NewWriter(&compressed)
		if _, err := z.Write(content); err != nil {
			t.Fatal(err)
		}
		if err := z.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if n := compressed.Len(); n > compressedBytesMax {
		t.Errorf("the console has %d bytes compressed, at most %d are allowed", n, compressedBytesMax)
	}
}
