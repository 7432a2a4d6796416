package clientpkg

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/evanw/esbuild/pkg/api"
)

const nodeSource = "../../../clients/node"

// TestNode_RunsInABundle bundles a program with the library. An ES module has no require.
func TestNode_RunsInABundle(t *testing.T) {
	library, err := filepath.Abs(nodeSource)
	if err != nil {
		t.Fatal(err)
	}
	runBundles(t, library)
}

// Without a plugin, Rollup reads only ES modules.
func TestNode_PackageNeedsNoCommonJSInABundle(t *testing.T) {
	built, err := buildNode(nodeSource, "1.2.3")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	unpack := exec.Command("tar", "-xzf", "-", "-C", dir)
	unpack.Stdin = bytes.NewReader(built["node-kvorum-1.2.3.tgz"])
	if output, err := unpack.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	if metafile := runBundles(t, filepath.Join(dir, "package")); strings.Contains(metafile, `"format": "cjs"`) {
		t.Errorf("a bundler reads CommonJS:\n%s", metafile)
	}
}

// runBundles runs a program that imports the package in a folder, as a bundle of each format. It returns the bundler's list of inputs.
func runBundles(t *testing.T, library string) (metafile string) {
	if _, err := exec.LookPath("node"); err != nil {
		t.Skip("NOT TESTED: Node is not installed")
	}
	for name, format := range map[string]api.Format{"bundle.mjs": api.FormatESModule, "bundle.cjs": api.FormatCommonJS} {
		bundle := filepath.Join(t.TempDir(), name)
		result := api.Build(api.BuildOptions{
			Stdin:  &api.StdinOptions{Contents: `import { Client } from 'kvorum'; new Client('http://127.0.0.1:1').close();`, ResolveDir: library},
			Bundle: true, Platform: api.PlatformNode, Format: format, Metafile: true,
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
		metafile = result.Metafile
	}
	return metafile
}
