//go:build process

package promises

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/test/internal/program"
)

// comparableSuffix follows the name of a struct that programs can compare with ==, or use as the key of a map.
const comparableSuffix = ".(comparable)"

// compareGo compares the exported names of all packages that programs can import, and their types, with the
// references.
//
// A type may move to another package if an alias remains, which golang.org/x/exp/apidiff
// reports as a change.
func compareGo(t *testing.T, now *api, references map[string]lineSet, excuses excuses) {
	released := map[string]string{}
	for _, r := range program.Releases {
		// The same type may be written in another way now, so each line that differs is examined.
		differing := parse(excuses.unexcused(references, r.Version, setOf(now.lines())))
		for _, problem := range now.missing(differing) {
			t.Errorf("version %s: %s", r.Version, problem)
		}
		maps.Copy(released, parse(references[r.Version].sorted()))
	}
	for _, name := range now.newMethods(released) {
		t.Errorf("%s is a new method, so other implementations do not compile: add another interface", name)
	}
}

// newMethods returns the methods that released interfaces have gained.
func (a *api) newMethods(released map[string]string) (added []string) {
	for _, name := range slices.Sorted(maps.Keys(a.types)) {
		owner := name[:strings.LastIndexByte(name, '.')]
		if _, known := released[name]; !known && released[owner] == "type interface" {
			added = append(added, name)
		}
	}
	return added
}

// An api maps the exported names to their types. Names begin with the import path, and the
// names of fields and methods with that of their type.
type api struct {
	module string // its path, which the names have as "kvorum", so that they outlast a renaming

	types map[string]string

	// A type may have several names: those in defined, whose values are the name at its
	// definition. Programs use the one in public.
	defined, public map[string]string
}

func (a *api) lines() (lines []string) {
	for name, typ := range a.types {
		lines = append(lines, name+" "+qualified.ReplaceAllStringFunc(typ, a.publicName))
	}
	return lines
}

// publicName returns one name for all names of a type.
func (a *api) publicName(name string) string {
	defined := cmp.Or(a.defined[name], name)
	return cmp.Or(a.public[defined], defined)
}

func parse(lines []string) map[string]string {
	types := map[string]string{}
	for _, line := range lines {
		name, typ, _ := strings.Cut(line, " ")
		types[name] = typ
	}
	return types
}

// missing compares the recorded names with a.
func (a *api) missing(recorded map[string]string) (problems []string) {
	for _, name := range slices.Sorted(maps.Keys(recorded)) {
		old := recorded[name]
		switch now, ok := a.types[name]; {
		case !ok && strings.HasSuffix(name, comparableSuffix):
			problems = append(problems, strings.TrimSuffix(name, comparableSuffix)+
				" is no longer comparable: put its new slice, map or function behind a pointer")
		case !ok:
			problems = append(problems, fmt.Sprintf("%s is gone: leave an alias, or a function that calls the new one", name))
		case !a.same(old, now):
			problems = append(problems, fmt.Sprintf("%s has another type, so programs that use it do not compile:\n\twas %s\n\tis  %s", name, old, now))
		}
	}
	return problems
}

var qualified = regexp.MustCompile(`[\w./-]+\.\w+`)

// same reports whether two types are equal, although types in them may have moved. Types
// that programs cannot name may even have another name.
func (a *api) same(old, now string) bool {
	normal := func(typ string) string {
		return qualified.ReplaceAllStringFunc(typ, func(name string) string {
			name = a.publicName(name)
			if strings.HasPrefix(name, "kvorum") && (strings.Contains(name, "/internal/") || !token.IsExported(name[strings.LastIndexByte(name, '.')+1:])) {
				return "hidden"
			}
			return name
		})
	}
	return normal(old) == normal(now)
}

// exported returns the names that the packages of a version export.
func exported(t *testing.T, s subject) *api {
	t.Helper()
	module := program.Module(t, s.source)
	cmd := program.Go(t.Context(), s.source,
		"list", "-buildvcs=false", "-export", "-deps", "-json=ImportPath,Name,Export,Dir", module+"/...")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	files := map[string]string{}
	var paths []string
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var p struct{ ImportPath, Name, Export, Dir string }
		if err := d.Decode(&p); err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		files[p.ImportPath] = p.Export
		if (p.ImportPath == module || strings.HasPrefix(p.ImportPath, module+"/")) &&
			p.Name != "main" && p.Export != "" && !slices.Contains(strings.Split(p.ImportPath, "/"), "internal") {
			paths = append(paths, p.ImportPath)
			os.ReadDir(p.Dir) // go test repeats a test if files that it has looked at have changed
		}
	}
	imports := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	a := &api{module: module, types: map[string]string{}, defined: map[string]string{}, public: map[string]string{}}
	for _, path := range paths {
		p, err := imports.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range p.Scope().Names() {
			if object := p.Scope().Lookup(name); object.Exported() {
				a.add(a.nameOf(object), object)
			}
		}
	}
	return a
}

// nameOf returns the import path and name of an object. It leaves out where our module is.
func (a *api) nameOf(o types.Object) string {
	if o.Pkg() == nil {
		return o.Name()
	}
	return a.pathOf(o.Pkg()) + "." + o.Name()
}

// pathOf returns the import path of a package, with "kvorum" in place of our module's path.
func (a *api) pathOf(p *types.Package) string {
	if rest, ok := strings.CutPrefix(p.Path(), a.module); ok {
		return "kvorum" + rest
	}
	return p.Path()
}

func (a *api) add(name string, object types.Object) {
	switch o := object.(type) {
	case *types.Const:
		a.types[name] = "const " + a.typeString(o.Type())
	case *types.Var:
		a.types[name] = "var " + a.typeString(o.Type())
	case *types.Func:
		a.types[name] = a.typeString(o.Type())
	case *types.TypeName:
		a.addType(name, o.Type())
	}
}

// addType adds a type with its exported fields and methods. It does not matter whether
// the name is an alias.
func (a *api) addType(name string, typ types.Type) {
	typ = types.Unalias(typ)
	named, ok := typ.(*types.Named)
	if !ok || named.Obj().Pkg() == nil || !strings.HasPrefix(named.Obj().Pkg().Path(), a.module) {
		a.types[name] = "type " + a.typeString(typ)
		return
	}
	defined := a.nameOf(named.Obj())
	a.defined[name], a.public[defined] = defined, cmp.Or(a.public[defined], name)
	switch u := named.Underlying().(type) {
	case *types.Struct:
		a.types[name] = "type struct"
		if types.Comparable(named) {
			a.types[name+comparableSuffix] = "true"
		}
		for field := range u.Fields() {
			if field.Exported() {
				a.types[name+"."+field.Name()] = a.typeString(field.Type())
			}
		}
	case *types.Interface:
		a.types[name] = "type interface"
	default:
		a.types[name] = "type " + a.typeString(u)
	}
	var receiver types.Type = named
	if !types.IsInterface(named) {
		receiver = types.NewPointer(named)
	}
	for method := range types.NewMethodSet(receiver).Methods() {
		if method.Obj().Exported() {
			a.types[name+"."+method.Obj().Name()] = a.typeString(method.Type())
		} else if types.IsInterface(named) {
			a.types[name+".(unexported)"] = "method"
		}
	}
}

// typeString returns a type without the names of parameters.
func (a *api) typeString(t types.Type) string {
	list := func(tuple *types.Tuple, variadic bool) string {
		var all []string
		for v := range tuple.Variables() {
			all = append(all, a.typeString(v.Type()))
		}
		if variadic {
			all[len(all)-1] = "..." + strings.TrimPrefix(all[len(all)-1], "[]")
		}
		return "(" + strings.Join(all, ", ") + ")"
	}
	switch t := types.Unalias(t).(type) {
	case *types.Pointer:
		return "*" + a.typeString(t.Elem())
	case *types.Slice:
		return "[]" + a.typeString(t.Elem())
	case *types.Map:
		return "map[" + a.typeString(t.Key()) + "]" + a.typeString(t.Elem())
	case *types.Signature:
		text := "func" + list(t.Params(), t.Variadic())
		switch t.Results().Len() {
		case 0:
			return text
		case 1:
			return text + " " + a.typeString(t.Results().At(0).Type())
		}
		return text + " " + list(t.Results(), false)
	case *types.Named:
		name := a.nameOf(t.Obj())
		if name == "encoding/json/jsontext.Value" {
			return "encoding/json.RawMessage" // its alias since Go 1.27
		}
		if strings.Contains(name, "/internal/") {
			return name // programs know it by an alias, which has no type arguments
		}
		for i := range t.TypeArgs().Len() {
			name += "[" + a.typeString(t.TypeArgs().At(i)) + "]"
		}
		return name
	default:
		return strings.ReplaceAll(types.TypeString(t, a.pathOf), "interface{}", "any") // the spelling depends on the version of Go
	}
}

func TestGo_FindsWhatBreaksPrograms(t *testing.T) {
	now := &api{
		types: map[string]string{
			"kvorum/a.Moved": "type struct", "kvorum/a.Use": "func(kvorum/b.Moved, kvorum/internal/x.Renamed) error", "kvorum/a.Changed": "func(int)",
		},
		defined: map[string]string{"kvorum/a.Moved": "kvorum/b.Moved", "kvorum/b.Moved": "kvorum/b.Moved"},
		public:  map[string]string{"kvorum/b.Moved": "kvorum/a.Moved"},
	}
	problems := now.missing(map[string]string{
		"kvorum/a.Moved": "type struct", "kvorum/a.Use": "func(kvorum/a.Moved, kvorum/internal/x.Named) error", "kvorum/a.Changed": "func(string)", "kvorum/a.Gone": "func()",
	})
	if len(problems) != 2 || !strings.HasPrefix(problems[0], "kvorum/a.Changed has another type") || !strings.HasPrefix(problems[1], "kvorum/a.Gone is gone") {
		t.Errorf("%q", problems)
	}
}

func TestGo_FindsNewMethodsOfInterfaces(t *testing.T) {
	released := map[string]string{"kvorum/a.I": "type interface", "kvorum/a.I.Old": "func()", "kvorum/a.S": "type struct"}
	now := &api{types: maps.Clone(released)}
	maps.Copy(now.types, map[string]string{
		"kvorum/a.I.New": "func()", "kvorum/a.S.New": "func()", "kvorum/a.J": "type interface", "kvorum/a.J.New": "func()",
	})
	if got := now.newMethods(released); !slices.Equal(got, []string{"kvorum/a.I.New"}) {
		t.Errorf("%q", got)
	}
}
