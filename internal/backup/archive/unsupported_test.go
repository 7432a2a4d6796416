package archive

import (
	"os"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
)

func TestArchive_RejectsUnknownSchemes(t *testing.T) {
	t.Chdir(t.TempDir())
	a := open(t, Options{Location: "gs://bucket/prod"})
	if _, err := a.Save(t.Context(), Backup{Time: noon, Revision: 1}, writes([]byte("content"))); err == nil {
		t.Error("a backup was saved")
	}
	if entries, err := os.ReadDir("."); err != nil || len(entries) > 0 {
		t.Errorf("created %v, %v", entries, err)
	}

	must(t, os.MkdirAll("gs:/bucket/prod", 0o700))
	_, err := open(t, Options{Location: "gs://bucket/prod"}).List(t.Context())
	if err == nil || !strings.Contains(err.Error(), "/gs:/bucket/prod") {
		t.Errorf("the directory of an earlier version is not named: %v", err)
	}
}

func TestArchive_AcceptsFileURLs(t *testing.T) {
	dir := t.TempDir()
	a := open(t, Options{Location: "file://" + dir + "/my%20backups"})
	_, err := a.Save(t.Context(), Backup{Time: noon, Revision: 1}, writes([]byte("content")))
	must(t, err)
	if all, err := open(t, Options{Location: dir + "/my backups"}).List(t.Context()); err != nil || len(all.Backups) != 1 {
		t.Errorf("the directory has %v, %v", all, err)
	}
}

func TestOpeners_CoverAllSchemes(t *testing.T) {
	for _, u := range config.BackupURLs {
		if openers[u.Scheme] == nil {
			t.Errorf("openers has no function for %s", u.Form)
		}
	}
}
