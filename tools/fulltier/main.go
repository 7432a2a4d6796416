// Command fulltier prints the arguments of "go test" that select the tests which do more in the full tier than in the
// quick one. Its argument is the root of the module.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"log"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
)

// tiered are the functions of package testenv whose effect differs between the two tiers.
var tiered = []string{"Full", "ByTier", "Duration"}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: fulltier DIRECTORY")
	}
	args, err := arguments(os.DirFS(os.Args[1]))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(args)
}

// A suite holds the names of one package's tests.
type suite struct {
	all, tiered []string
	shared      bool // code outside the tests depends on the tier, so any test may
}

func arguments(module fs.FS) (string, error) {
	suites := map[string]*suite{}
	err := fs.WalkDir(module, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && outsideModule(module, name):
			return fs.SkipDir
		case !strings.HasSuffix(name, "_test.go"):
			return nil
		}
		source, err := fs.ReadFile(module, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		dir := "./" + path.Dir(name)
		if suites[dir] == nil {
			suites[dir] = &suite{}
		}
		suites[dir].add(file)
		return nil
	})

	var tests, dirs []string
	for _, dir := range slices.Sorted(maps.Keys(suites)) {
		selected := suites[dir].tiered
		if suites[dir].shared {
			selected = suites[dir].all
		}
		if len(selected) > 0 {
			tests, dirs = append(tests, selected...), append(dirs, dir)
		}
	}
	return fmt.Sprintf("-run=^(%s)$ %s", strings.Join(tests, "|"), strings.Join(dirs, " ")), err
}

// outsideModule reports whether the pattern ./... omits a directory.
func outsideModule(module fs.FS, dir string) bool {
	_, err := fs.Stat(module, path.Join(dir, "go.mod"))
	return err == nil || path.Base(dir) == "testdata" || strings.HasPrefix(path.Base(dir), ".")
}

func (s *suite) add(file *ast.File) {
	for _, declaration := range file.Decls {
		f, ok := declaration.(*ast.FuncDecl)
		if !ok || !isTest(f) {
			s.shared = s.shared || dependsOnTier(declaration)
			continue
		}
		s.all = append(s.all, f.Name.Name)
		if dependsOnTier(f) {
			s.tiered = append(s.tiered, f.Name.Name)
		}
	}
}

func isTest(f *ast.FuncDecl) bool {
	name := f.Name.Name
	hasTestPrefix := strings.HasPrefix(name, "Test") || strings.HasPrefix(name, "Fuzz")
	return f.Recv == nil && name != "TestMain" && hasTestPrefix
}

func dependsOnTier(declaration ast.Decl) bool {
	for node := range ast.Preorder(declaration) {
		if s, ok := node.(*ast.SelectorExpr); ok && slices.Contains(tiered, s.Sel.Name) {
			if x, ok := s.X.(*ast.Ident); ok && x.Name == "testenv" {
				return true
			}
		}
	}
	return false
}
