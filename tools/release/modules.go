package main

import (
	"bytes"
	"debug/buildinfo"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/CycloneDX/cyclonedx-go"
)

// writeBill writes the bill of materials: the modules from which the go command has built the binary in tree.
func writeBill(name, tree, version string) error {
	info, err := buildinfo.ReadFile(filepath.Join(tree, "bin", "kvorum"))
	if err != nil {
		return err
	}
	component := func(kind cyclonedx.ComponentType, path, version string) cyclonedx.Component {
		url := "pkg:golang/" + path + "@" + version
		return cyclonedx.Component{BOMRef: url, Type: kind, Name: path, Version: version, PackageURL: url}
	}
	program := component(cyclonedx.ComponentTypeApplication, info.Main.Path, version)
	modules := []cyclonedx.Component{component(cyclonedx.ComponentTypeLibrary, "std", strings.TrimPrefix(info.GoVersion, "go"))}
	for _, m := range info.Deps {
		modules = append(modules, component(cyclonedx.ComponentTypeLibrary, m.Path, m.Version))
	}

	bom := cyclonedx.NewBOM()
	bom.Metadata = &cyclonedx.Metadata{Component: &program}
	bom.Components = &modules
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := cyclonedx.NewBOMEncoder(file, cyclonedx.BOMFileFormatJSON).SetPretty(true).Encode(bom); err != nil {
		return err
	}
	return file.Close()
}

var licence = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)`)

// licencesOf returns the licences and notices that have to accompany a binary: ours, and those of its modules, of Go
// and of the parts of the web console.
func licencesOf(source, binary string) ([]byte, error) {
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	args := []string{"list", "-m", "-f", "{{.Path}} {{.Dir}}"}
	for _, m := range append(info.Deps, &info.Main) {
		args = append(args, m.Path)
	}
	list := exec.Command("go", args...)
	list.Dir, list.Stderr = source, os.Stderr
	modules, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("list modules: %w", err)
	}
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return nil, err
	}

	var all bytes.Buffer
	for line := range strings.Lines(string(modules) + "go " + string(root)) {
		path, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		before := all.Len()
		files, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, file := range files {
			if file.IsDir() || !licence.MatchString(file.Name()) {
				continue
			}
			text, err := os.ReadFile(filepath.Join(dir, file.Name()))
			if err != nil {
				return nil, err
			}
			fmt.Fprintf(&all, "==== %s: %s\n\n%s\n", path, file.Name(), text)
		}
		if all.Len() == before {
			return nil, fmt.Errorf("module %s has no licence", path)
		}
	}
	console, err := os.ReadFile(filepath.Join(source, "internal/server/api/console/dist/licences.txt"))
	fmt.Fprintf(&all, "==== the libraries and fonts of the web console\n\n%s", console)
	return all.Bytes(), err
}
