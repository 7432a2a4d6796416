// Package clientpkg builds the packages of the clients for Python, Node and Java. It writes their formats itself, so that a
// release needs neither pip, npm nor Maven. The same source and JDK yield the same bytes.
package clientpkg

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Write builds the packages of a checkout in the folder out. The version is like v1.2.3; by default it is the one in the source.
// After ErrNoJDK, only the packages for Java are missing.
func Write(source, out, version string) error {
	clients := filepath.Join(source, "clients")
	if version == "" {
		var err error
		if version, err = versionOf(filepath.Join(clients, "node")); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	for _, client := range []struct {
		language string
		build    func(dir, version string) (files, error)
	}{{"python", buildPython}, {"node", buildNode}, {"java", buildJava}} {
		packages, err := client.build(filepath.Join(clients, client.language), strings.TrimPrefix(version, "v"))
		for name, content := range packages {
			err = errors.Join(err, os.WriteFile(filepath.Join(out, name), content, 0o644))
		}
		if err != nil {
			return fmt.Errorf("client for %s: %w", client.language, err)
		}
	}
	return nil
}
