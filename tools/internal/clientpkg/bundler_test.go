package clientpkg

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/evanw/esbuild/pkg/api"
)

// TestNode_RunsInABundle bundles a program with the library. An ES module has no require, and the oldest supported Node lacks
// process.getBuiltinModule.
func TestNode_RunsInABundle(t *testing.T) {
	if _, err := exec.LookPath("node"); err != nil {
		t.Skip("NOT TESTED: Node is not installed")
	}
	library, err := filepath.Abs("../../../clients/node")
	if err != nil {
		t.Fatal(err)
	}
	for name, format := range map[string]api.Format{"bundle.mjs": api.FormatESModule, "bundle.cjs": api.FormatCommonJS} {
		bundle := filepath.Join(t.TempDir(), name)
		result := api.Build(api.BuildOptions{
			Stdin:  &api.StdinOptions{Contents: `import { Client } from 'kvorum'; new Client('http://127.0.0.1:1').close();`, ResolveDir: library},
			Banner: map[string]string{"js": "delete process.getBuiltinModule;"},
			Bundle: true, Platform: api.PlatformNode, Format: format,
		})
		if len(result.Errors) > 0 {
			t.Fatal(result.Errors[0].Text)
		}
		if err := os.WriteFile(bundle, result.OutputFiles[0].Contents, 0o600); err != nil {
			t.Fatal(err)
		}
		if output, err := exec.Command("node", bundle).CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", name, err, output)
		}
	}
}
