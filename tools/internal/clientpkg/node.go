package clientpkg

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"

	"github.com/evanw/esbuild/pkg/api"
)

var nodeVersion = regexp.MustCompile(`(?m)^(  "version": ")[^"]*(")`)

// buildNode returns a tarball for npm. The name that npm would give it belongs to the Helm chart.
func buildNode(dir, version string) (files, error) {
	all, err := readNamed(dir, "package.json", "index.d.ts", "index.d.mts", "README.md", "LICENSE")
	if err != nil {
		return nil, err
	}
	sources, err := readFiles(filepath.Join(dir, "src"), "*.js", "*.mjs")
	if err != nil {
		return nil, err
	}
	for name, content := range sources {
		all["src/"+name] = content
	}
	if err := all.setVersion("package.json", nodeVersion, version); err != nil {
		return nil, err
	}
	if err := all.addModule(dir); err != nil {
		return nil, err
	}
	archive, err := all.tarball("package")
	return files{"node-kvorum-" + version + ".tgz": archive}, err
}

// addModule adds the library in a folder as a single ES module, for bundlers that cannot read CommonJS. Only bundlers use the
// condition "module", and they use it for both import and require, so a program never has two copies of a class.
func (f files) addModule(dir string) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	result := api.Build(api.BuildOptions{
		AbsWorkingDir: dir, EntryPoints: []string{"src/index.mjs"},
		Bundle: true, Platform: api.PlatformNode, Format: api.FormatESModule, KeepNames: true,
	})
	if len(result.Errors) > 0 {
		return fmt.Errorf("bundle %s: %s", dir, result.Errors[0].Text)
	}
	f["src/module.mjs"] = result.OutputFiles[0].Contents

	const entry = `      "import": {`
	before, after, found := bytes.Cut(f["package.json"], []byte(entry))
	if !found {
		return fmt.Errorf("package.json has no line that begins with %q", entry)
	}
	f["package.json"] = fmt.Appendf(nil, "%s      \"module\": \"./src/module.mjs\",\n%s%s", before, entry, after)
	return nil
}

// versionOf returns the version of the package in a folder. A test keeps those of all clients equal to kvorum's.
func versionOf(dir string) (string, error) {
	f, err := readNamed(dir, "package.json")
	if err != nil {
		return "", err
	}
	var manifest struct{ Version string }
	err = json.Unmarshal(f["package.json"], &manifest)
	return manifest.Version, err
}
