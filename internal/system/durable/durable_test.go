package durable

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestReplace(t *testing.T) {
	failed := errors.New("no space left")
	for _, test := range []struct {
		name    string
		written error
		prepare func(temp *os.File, name string) error
		want    string // content of the file afterwards; "": it is a directory
	}{
		{name: "complete", want: "new"},
		{name: "write failed", written: failed, want: "old"},
		{name: "sync failed", want: "old", prepare: func(temp *os.File, _ string) error { return temp.Close() }},
		{name: "rename failed", prepare: func(_ *os.File, name string) error {
			return errors.Join(os.Remove(name), os.Mkdir(name, 0o700))
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			name := filepath.Join(dir, "file")
			if err := os.WriteFile(name, []byte("old"), 0o600); err != nil {
				t.Fatal(err)
			}
			temp, err := os.Create(name + ".part")
			if err == nil {
				_, err = temp.WriteString("new")
			}
			if err == nil && test.prepare != nil {
				err = test.prepare(temp, name)
			}
			if err != nil {
				t.Fatal(err)
			}
			err = Replace(temp, name, test.written)
			if (err == nil) != (test.want == "new") || test.written != nil && err != test.written {
				t.Errorf("Replace returns %v", err)
			}
			if text, _ := os.ReadFile(name); string(text) != test.want {
				t.Errorf("the file contains %q, want %q", text, test.want)
			}
			if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
				t.Errorf("the directory contains %v, %v", left, err)
			}
			if _, err := temp.Write([]byte("more")); !errors.Is(err, os.ErrClosed) {
				t.Errorf("the temporary file is not closed: %v", err)
			}
		})
	}
}

func TestSyncDir_Missing(t *testing.T) {
	if err := SyncDir(filepath.Join(t.TempDir(), "missing")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("SyncDir of a missing directory returns %v", err)
	}
}
