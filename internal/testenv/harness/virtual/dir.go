package virtual

import (
	"os"
	"testing"

	"github.com/kvorum/kvorum/internal/system/host"
)

// TempDir is like t.TempDir, but uses a tmpfs if the host has one with enough space. A server on virtual time cannot observe
// the speed of its disk, so a real one would only make the test wait.
func TempDir(t testing.TB) string {
	const memory = "/dev/shm"
	if host.Look(memory).DiskFree < 4<<30 {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(memory, "kvorum-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}
