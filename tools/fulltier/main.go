// Command fulltier prints the arguments of "go test" that run one group of the full tier. They select the tests that do
// more in the full tier than in the quick one. Its arguments are the root of the module and the name of the group.
package main

import (
	"fmt"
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

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 || groupFlags[os.Args[2]] == "" {
		log.Fatalf("usage: fulltier DIRECTORY %s", strings.Join(slices.Sorted(maps.Keys(groupFlags)), "|"))
	}
	args, err := arguments(os.DirFS(os.Args[1]), os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(args)
}

func arguments(module fs.FS, group string) (string, error) {
	suites, err := readSuites(module)
	if err != nil {
		return "", err
	}
	var tests, dirs []string
	for _, dir := range slices.SortedFunc(maps.Keys(suites), compareStarts) {
		if selected := suites[dir].tieredTests(); len(selected) > 0 && groupOf(dir) == group {
			tests, dirs = append(tests, selected...), append(dirs, dir)
		}
	}
	if len(dirs) == 0 {
		return "", fmt.Errorf("the group %s has no tests: update tools/fulltier/groups.go", group)
	}
	flags := "-tags=process " + groupFlags[group]
	return fmt.Sprintf("%s -run=^(%s)$ %s", flags, strings.Join(tests, "|"), strings.Join(dirs, " ")), nil
}

// readSuites returns the suites of a module by directory, such as "./test/crash".
func readSuites(module fs.FS) (map[string]suite, error) {
	suites := map[string]suite{}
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
		suites[dir] = append(suites[dir], declarationsOf(file)...)
		return nil
	})
	return suites, err
}

// outsideModule reports whether the pattern ./... omits a directory.
func outsideModule(module fs.FS, dir string) bool {
	_, err := fs.Stat(module, path.Join(dir, "go.mod"))
	return err == nil || path.Base(dir) == "testdata" || strings.HasPrefix(path.Base(dir), ".")
}
