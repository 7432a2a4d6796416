package main

import (
	"go/ast"
	"slices"
	"strings"
)

// tieredFunctions are the functions whose effect differs between the two tiers.
var tieredFunctions = []string{"testenv.Full", "testenv.ByTier", "testenv.Duration", "cluster.InEachSetting"}

// implicit are the names of declarations that run before any test, although no test refers to them.
var implicit = []string{"TestMain", "init", "_"}

// A suite is the top-level declarations in the test files of one directory.
type suite []declaration

// A declaration is a function, variable, constant or type. A method counts as a part of its type, since an interface may
// call it without naming it.
type declaration struct {
	name   string
	isTest bool
	uses   []string // every identifier in it, and every selector such as "testenv.Full"
}

// tieredTests returns the tests that depend on the tier, directly or through other declarations. It ignores scopes, so a
// local name can select a test needlessly, but cannot hide one.
func (s suite) tieredTests() (tests []string) {
	tiered := slices.Clone(tieredFunctions)
	for i := 0; i < len(tiered); i++ {
		for _, d := range s {
			if !slices.Contains(tiered, d.name) && slices.Contains(d.uses, tiered[i]) {
				tiered = append(tiered, d.name)
			}
		}
	}
	all := slices.ContainsFunc(implicit, func(name string) bool { return slices.Contains(tiered, name) })
	for _, d := range s {
		if d.isTest && (all || slices.Contains(tiered, d.name)) {
			tests = append(tests, d.name)
		}
	}
	return tests
}

func declarationsOf(file *ast.File) (all []declaration) {
	ast.Inspect(file, func(node ast.Node) (descend bool) {
		switch n := node.(type) {
		case *ast.FuncDecl:
			name := n.Name.Name
			if n.Recv != nil {
				name = namesIn(n.Recv.List[0].Type)[0]
			}
			hasTestPrefix := strings.HasPrefix(name, "Test") || strings.HasPrefix(name, "Fuzz")
			all = append(all, declaration{name, n.Recv == nil && name != "TestMain" && hasTestPrefix, namesIn(n)})
		case *ast.TypeSpec:
			all = append(all, declaration{name: n.Name.Name, uses: namesIn(n)})
		case *ast.ValueSpec:
			for _, name := range n.Names {
				all = append(all, declaration{name: name.Name, uses: namesIn(n)})
			}
		default:
			return true
		}
		return false
	})
	return all
}

func namesIn(root ast.Node) (names []string) {
	for node := range ast.Preorder(root) {
		switch n := node.(type) {
		case *ast.Ident:
			names = append(names, n.Name)
		case *ast.SelectorExpr:
			if x, ok := n.X.(*ast.Ident); ok {
				names = append(names, x.Name+"."+n.Sel.Name)
			}
		}
	}
	return names
}
