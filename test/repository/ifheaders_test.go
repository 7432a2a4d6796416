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

// ifExemptions lists what is older than TestIfHeaders_HideNoStatement: whole files, and single lines as "FILE: LINE".
const ifExemptions = "testdata/if-headers-exempt.txt"

// TestIfHeaders_HideNoStatement rejects headers such as "if print(x); done {", whose statement a reader overlooks.
func TestIfHeaders_HideNoStatement(t *testing.T) {
	list, err := os.ReadFile(ifExemptions)
	if err != nil {
		t.Fatal(err)
	}
	exempt := strings.Split(string(list), "\n")
	for _, p := range packages(t) {
		names, _ := filepath.Glob(filepath.Join(p.Dir, "*.go")) // the pattern is valid
		for _, name := range names {
			path := strings.TrimPrefix(p.ImportPath+"/"+filepath.Base(name), module+"/")
			if slices.Contains(exempt, path) {
				continue
			}
			source, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			fset := token.NewFileSet()
			file, err := parser.ParseFile(fset, name, source, parser.ParseComments|parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for node := range ast.Preorder(file) {
				s, ok := node.(*ast.IfStmt)
				if !ok || !hidesStatement(s) || ast.IsGenerated(file) {
					continue
				}
				line := strings.Split(string(source), "\n")[fset.Position(s.Pos()).Line-1]
				if !slices.Contains(exempt, path+": "+strings.TrimSpace(line)) {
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
	used := operands(s.Cond)
	return !slices.ContainsFunc(targets, func(target ast.Expr) bool {
		set := pathOf(target)
		overlaps := func(path string) bool { return strings.HasPrefix(path, set) || strings.HasPrefix(set, path) }
		return set != "" && slices.ContainsFunc(used, overlaps)
	})
}

// operands returns the paths of the variables and fields in an expression. A method may use any field of its receiver.
func operands(e ast.Expr) (paths []string) {
	called := map[ast.Node]bool{}
	ast.Inspect(e, func(node ast.Node) (descend bool) {
		switch n := node.(type) {
		case *ast.CallExpr:
			called[n.Fun] = true
		case *ast.Ident, *ast.SelectorExpr:
			if path := pathOf(n.(ast.Expr)); path != "" && !called[n] {
				paths = append(paths, path)
				return false
			}
		}
		return true
	})
	return paths
}

// pathOf returns "a.b." for the field a.b and for its elements, or "" if an expression does not begin with a variable.
func pathOf(e ast.Expr) string {
	switch e := ast.Unparen(e).(type) {
	case *ast.Ident:
		return e.Name + "."
	case *ast.SelectorExpr:
		if outer := pathOf(e.X); outer != "" {
			return outer + e.Sel.Name + "."
		}
	case *ast.IndexExpr:
		return pathOf(e.X)
	case *ast.StarExpr:
		return pathOf(e.X)
	}
	return ""
}

func TestIfHeaders_AreJudgedByWholeFields(t *testing.T) {
	for header, want := range map[string]bool{
		`r.added.ID = last; r.Put.Key != ""`: true,
		`r.n++; r.name.isSet()`:              true,
		`print(x); x > 0`:                    true,
		`r.n++; r.n > 3`:                     false,
		`r.n++; r.isFull()`:                  false,
		`r, err = read(); r.n > 3`:           false,
		`seen[k] = true; len(seen) > 3`:      false,
		`n := count(); done`:                 false,
	} {
		e, err := parser.ParseExpr("func() { if " + header + " {} }")
		if err != nil {
			t.Fatal(err)
		}
		if got := hidesStatement(e.(*ast.FuncLit).Body.List[0].(*ast.IfStmt)); got != want {
			t.Errorf("if %s: hides a statement: %t", header, got)
		}
	}
}
