package datadir

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestDoubt(t *testing.T) {
	for _, mark := range []string{"identity.json", Stopped, Rejoin} {
		dir := t.TempDir()
		kept := filepath.Join(dir, Replaced+"1")
		if err := os.Mkdir(kept, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, mark), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if doubt := Doubt(dir); (doubt == "") != (mark == "identity.json") {
			t.Errorf("with %s: %q", mark, doubt)
		}
		if got := SetAside(dir); !slices.Equal(got, []string{kept}) || Doubt(kept+"/") == "" {
			t.Errorf("set aside: %v, %q", got, Doubt(kept))
		}
	}
}
