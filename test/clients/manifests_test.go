package clients

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/system/buildinfo"
)

var version = strings.TrimPrefix(buildinfo.Release, "v")

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestPackages_HaveKvorumsVersionAndLicense(t *testing.T) {
	for manifest, line := range map[string]string{
		"python/pyproject.toml": `version = "` + version + `"`,
		"node/package.json":     `  "version": "` + version + `",`,
		"java/pom.xml":          "  <version>" + version + "</version>",
		"java/README.md":        "  <version>" + version + "</version>",
	} {
		manifest = filepath.Join("../../clients", manifest)
		if !strings.Contains(read(t, manifest), "\n"+line+"\n") {
			t.Errorf("%s lacks the line %s", manifest, line)
		}
		if license := filepath.Join(filepath.Dir(manifest), "LICENSE"); read(t, license) != read(t, "../../LICENSE") {
			t.Errorf("%s differs from kvorum's", license)
		}
	}
}
