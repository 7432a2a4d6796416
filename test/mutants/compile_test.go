package mutants

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"path"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// TestMutants_Compile keeps a refactoring from disarming a mutant: each must apply to its file, and a Go package must
// pass the type checker, which reports the same errors as a build in a fraction of the time.
func TestMutants_Compile(t *testing.T) {
	testenv.Full(t)
	root, positions := repository(t), token.NewFileSet()
	packages := listPackages(t, root)
	config := types.Config{Importer: importer.ForCompiler(positions, "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(packages[path].Export)
	})}
	for _, m := range mutants {
		o := overlay{}
		if err := o.apply(root, m); err != nil {
			t.Error(err)
			continue
		}
		for part := &m; part != nil && !part.isInLibrary(); part = part.and {
			p := packages[path.Join(module, path.Dir(part.file))]
			files, err := o.parse(positions, p)
			if err == nil {
				_, err = config.Check(p.ImportPath, positions, files, nil)
			}
			if err != nil {
				t.Errorf("mutant %q: %v", m.name, err)
			}
		}
	}
}

const module = "github.com/kvorum/kvorum"

// A listedPackage is what "go list" reports about a package.
type listedPackage struct {
	ImportPath, Dir string
	GoFiles         []string
	Export          string // the file with the compiled package
}

// listPackages returns the packages that have mutants and their dependencies, by import path.
func listPackages(t *testing.T, root string) map[string]listedPackage {
	args := []string{"list", "-export", "-deps", "-json=ImportPath,Dir,GoFiles,Export"}
	for _, m := range mutants {
		for part := &m; part != nil && !part.isInLibrary(); part = part.and {
			args = append(args, "./"+path.Dir(part.file))
		}
	}
	list := command(t, root, "go", args...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	packages := map[string]listedPackage{}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listedPackage
		if err := d.Decode(&p); err != nil {
			t.Fatal(err)
		}
		packages[p.ImportPath] = p
	}
	return packages
}

// parse parses the files of a package with the overlay's changes.
func (o overlay) parse(positions *token.FileSet, p listedPackage) ([]*ast.File, error) {
	var files []*ast.File
	for _, name := range p.GoFiles {
		name = filepath.Join(p.Dir, name)
		var source any // nil reads the file
		if text, changed := o[name]; changed {
			source = text
		}
		file, err := parser.ParseFile(positions, name, source, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, nil
}
