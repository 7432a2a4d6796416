package clientpkg

import (
	"encoding/json"
	"path/filepath"
	"regexp"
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
	archive, err := all.tarball("package")
	return files{"node-kvorum-" + version + ".tgz": archive}, err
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
