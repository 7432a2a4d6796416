package repository

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// systems are those on which the program is used besides the ones that have packages: clusters are administered from
// Windows, too, and a Raspberry Pi may have 32 bits.
var systems = []string{"windows/amd64", "freebsd/amd64", "linux/arm"}

// TestSystems checks the types of the program for other systems. That takes a tenth of the time of a build.
func TestSystems(t *testing.T) {
	testenv.Full(t)
	files := parsedFiles{token.NewFileSet(), map[string]*ast.File{}}
	for _, system := range systems {
		os, processor, _ := strings.Cut(system, "/")
		packages, err := listFor(os, processor)
		if err != nil {
			t.Fatal(err)
		}
		c := checker{t: t, system: system, files: files, sizes: types.SizesFor("gc", processor), checked: map[string]*types.Package{"unsafe": types.Unsafe}}
		for _, p := range packages { // each after those that it imports
			c.check(p)
		}
	}
}

type listed struct {
	Dir, ImportPath string
	GoFiles         []string
	ImportMap       map[string]string
	Module          *struct{ Main bool }
}

func listFor(system, processor string) (all []listed, err error) {
	list := exec.Command("go", "list", "-buildvcs=false", "-deps", "-json=Dir,ImportPath,GoFiles,ImportMap,Module", "./cmd/kvorum")
	list.Dir = root
	list.Env = append(testenv.CallerEnviron(), "GOOS="+system, "GOARCH="+processor, "CGO_ENABLED=0")
	list.Stderr = os.Stderr
	out, err := list.Output()
	for d := json.NewDecoder(strings.NewReader(string(out))); err == nil; {
		var p listed
		if err = d.Decode(&p); err == nil {
			all = append(all, p)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return all, err
}

// parsedFiles are read once for all systems.
type parsedFiles struct {
	*token.FileSet
	byName map[string]*ast.File
}

func (f parsedFiles) parse(name string) (*ast.File, error) {
	if file := f.byName[name]; file != nil {
		return file, nil
	}
	file, err := parser.ParseFile(f.FileSet, name, nil, parser.SkipObjectResolution)
	f.byName[name] = file
	return file, err
}

// checker checks types for one system.
type checker struct {
	t       *testing.T
	system  string
	files   parsedFiles
	sizes   types.Sizes
	checked map[string]*types.Package
}

func (c *checker) check(p listed) {
	own := p.Module != nil && p.Module.Main
	var files []*ast.File
	for _, name := range p.GoFiles {
		file, err := c.files.parse(filepath.Join(p.Dir, name))
		if err != nil {
			c.t.Fatal(err)
		}
		files = append(files, file)
	}
	if p.ImportPath == "unsafe" {
		return
	}
	config := types.Config{
		Sizes: c.sizes, FakeImportC: true, IgnoreFuncBodies: !own,
		Importer: importer(func(path string) (*types.Package, error) {
			if mapped := p.ImportMap[path]; mapped != "" {
				path = mapped
			}
			return c.checked[path], nil
		}),
		Error: func(err error) {
			if own {
				c.t.Errorf("%s: %v", c.system, err)
			}
		},
	}
	c.checked[p.ImportPath], _ = config.Check(p.ImportPath, c.files.FileSet, files, nil) // Error has reported it
}

type importer func(path string) (*types.Package, error)

func (i importer) Import(path string) (*types.Package, error) { return i(path) }
