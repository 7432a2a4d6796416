package repository

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// supported are the packages that the manual describes.
var supported = []string{"kvorum", "client", "kvorumtest"}

const unsupportedNotice = "This package is not a supported API."

// unsupported returns the documentation of the other packages that programs can import.
func unsupported(t *testing.T) (all []*doc.Package) {
	for _, p := range packages(t) {
		if slices.Contains(supported, p.name()) || slices.Contains(strings.Split(p.name(), "/"), "internal") {
			continue
		}
		fset := token.NewFileSet()
		var files []*ast.File
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		d, err := doc.NewFromFiles(fset, files, p.ImportPath)
		if err != nil {
			t.Fatal(err)
		}
		if len(files) > 0 && d.Name != "main" {
			all = append(all, d)
		}
	}
	return all
}

// topLevelNames returns the exported constants, variables, functions and types of a package.
func topLevelNames(p *doc.Package) (names []string) {
	values, funcs := slices.Concat(p.Consts, p.Vars), p.Funcs
	for _, typ := range p.Types {
		names = append(names, typ.Name)
		values, funcs = slices.Concat(values, typ.Consts, typ.Vars), slices.Concat(funcs, typ.Funcs)
	}
	for _, v := range values {
		names = append(names, v.Names...)
	}
	for _, f := range funcs {
		names = append(names, f.Name)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !token.IsExported(name) })
}

func TestSurface_SaysWhatIsNotSupported(t *testing.T) {
	for _, p := range unsupported(t) {
		if len(topLevelNames(p)) > 0 && !strings.Contains(p.Doc, unsupportedNotice) {
			t.Errorf("the comment of %s lacks the sentence %q", nameOf(p.ImportPath), unsupportedNotice)
		}
	}
}
