package repository

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// processTag is the build tag of the tests that build or run kvorum's program, and of the two simulations.
const processTag = "process"

// The smoke test of the README's quick start is the only such test without the tag. It gets its server from smokeHelpers.
const (
	smokeTest    = "TestReadme_ExamplesRun"
	smokeHelpers = "test/docs/reader_test.go"
)

// TestProcessTests_HaveTheirTag keeps a plain "go test ./..." from linking and running process tests.
func TestProcessTests_HaveTheirTag(t *testing.T) {
	const builder = module + "/internal/testenv/program"
	all := withoutProcessTests.packages(t)
	builds := map[string]bool{builder: true} // by import path
	for _, p := range all {
		if slices.Contains(p.Deps, builder) {
			builds[p.ImportPath] = true
		}
	}
	var smokeTests []string
	for _, p := range all {
		if !slices.ContainsFunc(slices.Concat(p.TestImports, p.XTestImports), func(path string) bool { return builds[path] }) {
			continue
		}
		for _, base := range slices.Concat(p.TestGoFiles, p.XTestGoFiles) {
			name := path.Join(p.name(), base)
			if name == smokeHelpers {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, base), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for _, spec := range file.Imports {
				if imported := strings.Trim(spec.Path.Value, `"`); builds[imported] {
					t.Errorf("%s imports %s, so it must begin with //go:build %s", name, nameOf(imported), processTag)
				}
			}
			if p.name() == path.Dir(smokeHelpers) {
				smokeTests = append(smokeTests, functionsUsing(file, "newShell", "newReader")...)
			}
		}
	}
	if !slices.Equal(smokeTests, []string{smokeTest}) {
		t.Errorf("without the tag %s, the functions %v use %s, but exactly %s must", processTag, smokeTests, smokeHelpers, smokeTest)
	}
}

// functionsUsing returns the functions of a file that contain one of some identifiers.
func functionsUsing(file *ast.File, identifiers ...string) (names []string) {
	for _, declaration := range file.Decls {
		function, ok := declaration.(*ast.FuncDecl)
		if !ok {
			continue
		}
		for node := range ast.Preorder(function) {
			if identifier, ok := node.(*ast.Ident); ok && slices.Contains(identifiers, identifier.Name) {
				names = append(names, function.Name.Name)
				break
			}
		}
	}
	return names
}
