package repository

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// ifExemptions lists the files that are older than TestIfHeaders_HideNoStatement.
const ifExemptions = "testdata/if-headers-exempt.txt"

// TestIfHeaders_HideNoStatement rejects headers such as "if print(x); done {", whose statement a reader overlooks.
func TestIfHeaders_HideNoStatement(t *testing.T) {
	list, err := os.ReadFile(ifExemptions)
	if err != nil {
		t.Fatal(err)
	}
	exempt := strings.Fields(string(list))
	for _, p := range packages(t) {
		names, _ := filepath.Glob(filepath.Join(p.Dir, "*.go")) // the pattern is valid
		for _, name := range names {
			if slices.Contains(exempt, strings.TrimPrefix(p.ImportPath+"/"+filepath.Base(name), module+"/")) {
				continue
			}
			fset := token.NewFileSet()
			file, err := parser.ParseFile(fset, name, nil, parser.ParseComments|parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for node := range ast.Preorder(file) {
				if s, ok := node.(*ast.IfStmt); ok && hidesStatement(s) && !ast.IsGenerated(file) {
					t.Errorf("%s: the condition does not use the statement before it: move that to its own line", fset.Position(s.Pos()))
				}
			}
		}
	}
}

// hidesStatement reports whether the header has a statement that neither declares a variable nor sets one that the
// condition uses.
func hidesStatement(s *ast.IfStmt) bool {
	var targets []ast.Expr
	switch init := s.Init.(type) {
	case nil:
		return false
	case *ast.AssignStmt:
		if init.Tok == token.DEFINE {
			return false
		}
		targets = init.Lhs
	case *ast.IncDecStmt:
		targets = []ast.Expr{init.X}
	}
	used := identifiers(s.Cond)
	return !slices.ContainsFunc(identifiers(targets...), func(name string) bool { return slices.Contains(used, name) })
}

func identifiers(in ...ast.Expr) (names []string) {
	for _, e := range in {
		for node := range ast.Preorder(e) {
			if name, ok := node.(*ast.Ident); ok {
				names = append(names, name.Name)
			}
		}
	}
	return names
}
