package datadir

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestWhyIncomplete(t *testing.T) {
	for _, mark := range []string{"identity.json", Stopped, Rejoin} {
		dir := t.TempDir()
		kept := filepath.Join(dir, Replaced+"1")
		if err := os.Mkdir(kept, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, mark), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if reason := WhyIncomplete(dir); (reason == "") != (mark == "identity.json") {
			t.Errorf("with %s: %q", mark, reason)
		}
		if got := SetAside(dir); !slices.Equal(got, []string{kept}) || WhyIncomplete(kept+"/") == "" {
			t.Errorf("set aside: %v, %q", got, WhyIncomplete(kept))
		}
	}
}
