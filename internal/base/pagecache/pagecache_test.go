package pagecache

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestReadOnce_LeavesTheFileIntact(t *testing.T) {
	name, content := filepath.Join(t.TempDir(), "file"), bytes.Repeat([]byte("abc"), evictBytes)
	if err := os.WriteFile(name, content, 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		f, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(ReadOnce(f))
		f.Close()
		if err != nil || !bytes.Equal(got, content) {
			t.Fatalf("read %d of %d bytes: %v", len(got), len(content), err)
		}
	}
}
