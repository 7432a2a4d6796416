//go:build process

package compat

import (
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestFilesArePrivate checks that other users cannot read the files that a
// member creates, even in directories that they can access.
func TestFilesArePrivate(t *testing.T) {
	if process.Reference() {
		t.Skip("etcd's log files are as private as its directory")
	}
	dir := t.TempDir()
	data, log := filepath.Join(dir, "data"), filepath.Join(dir, "log")
	for _, name := range []string{data, log} {
		if err := os.Mkdir(name, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	process.Start(t, process.Options{Flags: []string{"--data-dir=" + data, "--wal-dir=" + log}})
	files := 0
	err := filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the server has deleted it meanwhile
		}
		if err != nil || name == dir || name == data || name == log {
			return err
		}
		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err == nil && entry.Type() != fs.ModeSymlink && info.Mode().Perm()&0o077 != 0 { // the mode of a link has no effect
			t.Errorf("%s: %v", name, info.Mode())
		}
		files++
		return err
	})
	if err != nil || files == 0 {
		t.Errorf("%d files: %v", files, err)
	}
}

// TestSecretsAreNotShown looks for a password in the log, metrics and debug
// pages of a member.
func TestSecretsAreNotShown(t *testing.T) {
	if process.Reference() {
		t.Skip("etcd shows its command line")
	}
	s := process.Start(t, process.Options{Flags: []string{"--enable-pprof", "--discovery-password=hunter2"}})
	for _, path := range []string{"/debug/vars", "/debug/pprof/", "/debug/pprof/cmdline", "/debug/pprof/goroutine?debug=2", "/metrics"} {
		resp, err := http.Get(s.ClientURL() + path)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || strings.Contains(string(text), "hunter2") {
			t.Errorf("%s: %s (%v)", path, text, err)
		}
	}
}
