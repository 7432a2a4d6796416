package fileio

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestReadAll_StopsAtItsLimit(t *testing.T) {
	const limit = 1 << 20
	if _, err := ReadAll(rand.Reader, limit); !errors.Is(err, ErrTooLarge) {
		t.Errorf("endless input: %v", err)
	}
	name := filepath.Join(t.TempDir(), "file")
	for size, want := range map[int]error{0: nil, limit: nil, limit + 1: ErrTooLarge} {
		if err := os.WriteFile(name, make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
		if data, err := ReadFile(name, limit); !errors.Is(err, want) || (err == nil && len(data) != size) {
			t.Errorf("a file of %d bytes yields %d: %v", size, len(data), err)
		}
	}
}
