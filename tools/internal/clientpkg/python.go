package clientpkg

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
)

const wheelFile = "Wheel-Version: 1.0\nGenerator: kvorum\nRoot-Is-Purelib: true\nTag: py3-none-any\n"

// buildPython returns a wheel.
func buildPython(dir, version string) (files, error) {
	project, err := readNamed(dir, "pyproject.toml", "README.md", "LICENSE")
	if err != nil {
		return nil, err
	}
	wheel, err := readFiles(filepath.Join(dir, "src"), "*.py", "py.typed")
	if err != nil {
		return nil, err
	}
	version = pythonVersion(version)
	info := "kvorum-" + version + ".dist-info/"
	if wheel[info+"METADATA"], err = metadataOf(project, version); err != nil {
		return nil, err
	}
	wheel[info+"WHEEL"], wheel[info+"licenses/LICENSE"] = []byte(wheelFile), project["LICENSE"]

	var record []byte
	for _, name := range wheel.names() {
		sum := sha256.Sum256(wheel[name])
		record = fmt.Appendf(record, "%s,sha256=%s,%d\n", name, base64.RawURLEncoding.EncodeToString(sum[:]), len(wheel[name]))
	}
	wheel[info+"RECORD"] = fmt.Appendf(record, "%sRECORD,,\n", info)
	archive, err := wheel.zip()
	return files{"kvorum-" + version + "-py3-none-any.whl": archive}, err
}

// metadataOf converts the fields of pyproject.toml, and appends the README.
func metadataOf(project files, version string) ([]byte, error) {
	metadata := fmt.Appendf(nil, "Metadata-Version: 2.4\nVersion: %s\n", version)
	for _, field := range []struct{ key, header string }{
		{"name", "Name"}, {"description", "Summary"}, {"requires-python", "Requires-Python"}, {"license", "License-Expression"},
	} {
		match := regexp.MustCompile(`(?m)^` + field.key + ` = "([^"\\]*)"$`).FindSubmatch(project["pyproject.toml"])
		if match == nil {
			return nil, fmt.Errorf(`pyproject.toml needs a line %s = "TEXT"`, field.key)
		}
		metadata = fmt.Appendf(metadata, "%s: %s\n", field.header, match[1])
	}
	return fmt.Appendf(metadata, "License-File: LICENSE\nDescription-Content-Type: text/markdown\n\n%s", project["README.md"]), nil
}

var (
	namedPrerelease = regexp.MustCompile(`^(?:(a)lpha|(b)eta|(rc))\.?(\d+)$`)
	labelWord       = regexp.MustCompile(`[a-z0-9]+`)
)

// pythonVersion converts a semantic version to the form of PEP 440. That knows only three kinds of prerelease, so any other becomes
// a development release with a local label.
func pythonVersion(semantic string) string {
	rest, label, _ := strings.Cut(strings.ToLower(semantic), "+")
	version, prerelease, _ := strings.Cut(rest, "-")
	switch {
	case namedPrerelease.MatchString(prerelease):
		version += namedPrerelease.ReplaceAllString(prerelease, "$1$2$3$4")
	case prerelease != "":
		version, label = version+".dev0", prerelease+"."+label
	}
	if words := labelWord.FindAllString(label, -1); len(words) > 0 {
		version += "+" + strings.Join(words, ".")
	}
	return version
}
