package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestDocuments_LinksLeadToInstalledFiles(t *testing.T) {
	dir := t.TempDir()
	if err := writeDocuments("../..", dir); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"deploy/monitoring/alerts.yaml", "deploy/monitoring/dashboard.json", "deploy/kubernetes/kustomization.yaml", "docs/guides/backup.md", "LICENSE"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			t.Error(err)
		}
	}
	installed, size := os.DirFS(dir), int64(0)
	err := fs.WalkDir(installed, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		size += info.Size()
		if filepath.Ext(name) != ".md" {
			return nil
		}
		text, err := fs.ReadFile(installed, name)
		for _, file := range linkedFiles(name, string(text)) {
			if _, err := fs.Stat(installed, file); err != nil {
				t.Errorf("%s links to %s, which is not installed", name, file)
			}
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
	if size > 5<<20 {
		t.Errorf("the documents take %d bytes", size)
	}
	t.Logf("%d bytes", size)
}
