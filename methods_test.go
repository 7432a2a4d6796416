package kvorum_test

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"testing"
)

// methodsMax limits the methods of a type. Small files can hide a type that does everything.
const methodsMax = 70

// largeTypes are the exceptions, with their own limits.
var largeTypes = map[string]int{
	"state.View": 100, // exported, so its methods stay; nearly all are accessors of an immutable value
	"rpc.conn":   85,  // one HTTP/2 connection
}

func TestTypes_HaveFewMethods(t *testing.T) {
	for _, p := range packages(t) {
		methods := map[string]int{}
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil,
				parser.ParseComments|parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			if ast.IsGenerated(file) {
				continue
			}
			for _, declaration := range file.Decls {
				if f, ok := declaration.(*ast.FuncDecl); ok && f.Recv != nil {
					methods[receiverType(f)]++
				}
			}
		}
		for name, n := range methods {
			if limit := cmp.Or(largeTypes[p.name()+"."+name], methodsMax); n > limit {
				t.Errorf("%s.%s has %d methods, more than %d: move a job and its state into a type of its own",
					p.name(), name, n, limit)
			}
		}
	}
}

// receiverType returns the name of a method's type, without a star or type parameters.
func receiverType(method *ast.FuncDecl) string {
	for node := range ast.Preorder(method.Recv.List[0].Type) {
		if name, ok := node.(*ast.Ident); ok {
			return name.Name
		}
	}
	return ""
}
