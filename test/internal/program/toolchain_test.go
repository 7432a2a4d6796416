package program

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestToolchain_ChangesOnlyForAnotherMinorVersion(t *testing.T) {
	unrecorded, recorded := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(recorded, ".go-version"), []byte("1.27.2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ source, installed, want string }{
		{unrecorded, "go1.26.8", ""},
		{unrecorded, "go1.26.3", ""},
		{unrecorded, "go1.28.0", "go1.26.8"},
		{recorded, "go1.27.5", ""},
		{recorded, "go1.26.8", "go1.27.2"},
	} {
		if got, err := toolchainFor(c.source, c.installed); err != nil || got != c.want {
			t.Errorf("with %s: got %q, %v, want %q", c.installed, got, err, c.want)
		}
	}
}

func TestGo_SelectsAToolchainOnlyForEarlierSources(t *testing.T) {
	for parent, want := range map[string]bool{cacheName: true, "checkouts": false} {
		dir := filepath.Join(t.TempDir(), parent, "source")
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, ".go-version"), []byte("1.21.0\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if cmd := Go(t.Context(), dir, "version"); slices.Contains(cmd.Env, "GOTOOLCHAIN=go1.21.0") != want {
			t.Errorf("below %s, the selection of the source's toolchain is not %v", parent, want)
		}
	}
}
