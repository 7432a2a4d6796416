package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// writeChart writes the Helm chart as "helm package" does, but reproducibly. The chart gets the version of r and, unless image
// is empty, that repository as its default.
func writeChart(out, source, work, image string, r revision) error {
	dir, version := filepath.Join(work, "chart", "kvorum"), strings.TrimPrefix(r.version, "v")
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(source, "deploy", "helm", "kvorum"))); err != nil {
		return err
	}
	fields := []struct{ file, name, value string }{
		{"Chart.yaml", "version", version},
		{"Chart.yaml", "appVersion", r.imageTag()},
		{"values.yaml", "  repository", image},
	}
	for _, f := range fields {
		if f.value == "" {
			continue
		}
		if err := setField(filepath.Join(dir, f.file), f.name, f.value); err != nil {
			return err
		}
	}
	return writeArchive(filepath.Join(out, "kvorum-"+version+".tgz"), dir, r.time)
}

// setField replaces the one line of a YAML file that has a field, whose name includes its indentation. Unlike a YAML encoder, it
// keeps the comments and layout that "helm show values" prints.
func setField(file, name, value string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	line := regexp.MustCompile(`(?m)^` + name + `: .*$`)
	if n := len(line.FindAll(text, -1)); n != 1 {
		return fmt.Errorf("%s has %d lines with the field %q", filepath.Base(file), n, name)
	}
	return os.WriteFile(file, line.ReplaceAllLiteral(text, fmt.Appendf(nil, "%s: %q", name, value)), 0o644)
}
