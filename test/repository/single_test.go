package repository

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A fix to one copy of this code would miss the others.
func TestSharedCode_HasOneCopy(t *testing.T) {
	owners := map[string]string{
		"http.Transport{":    "internal/system/resolve/transport.go",
		`Header = "kvorum-`:  "internal/protocol/extension/headers.go",
		`Trailer = "kvorum-`: "internal/protocol/extension/headers.go",
		"BOMOverride(":       "internal/system/textfile/textfile.go",
		`"\ufeff")`:          "internal/system/textfile/textfile.go",
		`desc = "`:           "internal/connect/kvstore/cancelreason.go",
	}
	for _, p := range packages(t) {
		if p.isForTests() {
			continue
		}
		for _, name := range p.GoFiles {
			source, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				t.Fatal(err)
			}
			for code, owner := range owners {
				if path := p.name() + "/" + name; path != owner && strings.Contains(string(source), code) {
					t.Errorf("%s contains %s: use the function in %s", path, code, owner)
				}
			}
		}
	}
}
