//go:build process

package promises

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/program"
)

// probeGo returns the exported names of the supported packages with their types.
func probeGo(t *testing.T, s subject) []string {
	module := program.Module(t, s.source)
	supported := []string{module, module + "/kvorumtest", module + "/client"}
	list := []string{"list", "-buildvcs=false", "-export", "-deps", "-f={{.ImportPath}} {{.Export}}"}
	files := map[string]string{}
	for _, line := range outputLines(t, program.Go(t.Context(), s.source, append(list, supported...)...)) {
		path, file, _ := strings.Cut(line, " ")
		files[path] = file
	}
	imports := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	var lines []string
	for _, path := range supported {
		p, err := imports.Import(path)
		must(t, err)
		lines = append(lines, exported(p)...)
	}
	return lines
}

// exported describes each exported name of a package, and the exported fields and methods of its types.
func exported(p *types.Package) (lines []string) {
	for _, name := range p.Scope().Names() {
		object := p.Scope().Lookup(name)
		if !object.Exported() {
			continue
		}
		name = p.Name() + "." + name
		switch object.(type) {
		case *types.TypeName:
			lines = append(lines, describeType(name, object.Type())...)
		case *types.Const:
			lines = append(lines, "const "+name+" "+typeString(object.Type()))
		default:
			lines = append(lines, name+" "+typeString(object.Type()))
		}
	}
	return lines
}

func describeType(name string, typ types.Type) (lines []string) {
	receiver := types.Type(types.NewPointer(typ))
	switch u := typ.Underlying().(type) {
	case *types.Struct:
		lines = append(lines, "type "+name+" struct")
		for field := range u.Fields() {
			if field.Exported() {
				lines = append(lines, name+"."+field.Name()+" "+typeString(field.Type()))
			}
		}
	case *types.Interface:
		// Another method would break the implementations in other programs.
		lines = append(lines, fmt.Sprintf("type %s interface with %d methods", name, u.NumMethods()))
		receiver = typ
	default:
		lines = append(lines, "type "+name+" "+typeString(u))
	}
	for method := range types.NewMethodSet(receiver).Methods() {
		if method.Obj().Exported() {
			lines = append(lines, name+"."+method.Obj().Name()+" "+typeString(method.Type()))
		}
	}
	return lines
}

// typeString returns a type without the names of its parameters, and with package names instead of import paths.
func typeString(typ types.Type) string {
	return types.TypeString(withoutNames(typ), (*types.Package).Name)
}

func withoutNames(typ types.Type) types.Type {
	signature, ok := typ.(*types.Signature)
	if !ok {
		return typ
	}
	unnamed := func(tuple *types.Tuple) *types.Tuple {
		var all []*types.Var
		for v := range tuple.Variables() {
			all = append(all, types.NewParam(token.NoPos, nil, "", withoutNames(v.Type())))
		}
		return types.NewTuple(all...)
	}
	return types.NewSignatureType(nil, nil, nil, unnamed(signature.Params()), unnamed(signature.Results()), signature.Variadic())
}

func TestExported_LosesALineOnlyIfProgramsBreak(t *testing.T) {
	describe := func(source string) []string {
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, "", "package p;"+source, 0)
		must(t, err)
		p, err := new(types.Config).Check("p", files, []*ast.File{file}, nil)
		must(t, err)
		return exported(p)
	}
	for _, c := range []struct {
		released, now string
		breaks        bool
	}{
		{"func F(a int, f func(b int)) {}", "func F(x int, g func(y int)) {}; func G() {}", false},
		{"type S struct{ A, b int }", "type S struct{ A, C int }; func (S) M() {}", false},
		{"func F(int) {}", "func F(string) {}", true},
		{"func F() {}", "", true},
		{"type S struct{ A int }", "type S struct{ B int }", true},
		{"type S struct{}; func (*S) M() {}", "type S struct{}", true},
		{"type I interface{ A() }", "type I interface{ A(); B() }", true},
	} {
		if lost := without(describe(c.released), describe(c.now)); len(lost) > 0 != c.breaks {
			t.Errorf("from %q to %q, these lines are lost: %q", c.released, c.now, lost)
		}
	}
}
