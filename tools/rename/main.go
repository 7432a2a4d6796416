// Rename replaces the path of the Go module in all files that Git tracks, except in generated protobuf code. That code contains
// the path with its length, so a replacement would compile and then panic. "make rename" regenerates it afterwards.
//
//	go run -C tools ./rename .. example.com/team/kvorum
package main

import (
	"bytes"
	"errors"
	"fmt"
	"go/format"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
)

func main() {
	if len(os.Args) != 3 || os.Args[2] == "" {
		fmt.Fprintln(os.Stderr, "usage: make rename MODULE=example.com/team/kvorum")
		os.Exit(2)
	}
	changed, err := rename(os.Args[1], os.Args[2])
	if err != nil {
		fmt.Fprintln(os.Stderr, "rename:", err)
		os.Exit(1)
	}
	fmt.Printf("Changed %d files. To undo this: git restore .\n", changed)
}

// rename gives the module in a checkout a new path, and returns the number of files that it has changed.
func rename(source, path string) (changed int, err error) {
	if err := module.CheckPath(path); err != nil {
		return 0, err
	}
	if _, major, _ := module.SplitPathVersion(path); major != "" {
		return 0, fmt.Errorf("%s has a major version, which the tags and the modules below test do not have", path)
	}
	names, err := trackedFiles(source)
	if err != nil {
		return 0, err
	}
	definition, err := os.ReadFile(filepath.Join(source, "go.mod"))
	if err != nil {
		return 0, err
	}
	// The path must end here: a repository such as kvorum-operator is another module.
	old := regexp.MustCompile(regexp.QuoteMeta(modfile.ModulePath(definition)) + `([^\w-]|$)`)
	for _, name := range names {
		name = filepath.Join(source, name)
		text, err := os.ReadFile(name)
		if err != nil {
			return changed, err
		}
		isBinary := bytes.IndexByte(text, 0) >= 0
		if isBinary || strings.HasSuffix(name, ".pb.go") || !old.Match(text) {
			continue
		}
		text = old.ReplaceAll(text, []byte(path+"${1}"))
		if strings.HasSuffix(name, ".go") {
			if text, err = format.Source(text); err != nil { // the imports may need another order
				return changed, fmt.Errorf("%s: %w", name, err)
			}
		}
		if err := os.WriteFile(name, text, 0o644); err != nil { // an existing file keeps its mode
			return changed, err
		}
		changed++
	}
	return changed, nil
}

// trackedFiles returns the names of the files in Git. It fails if any has changed, because Git could not undo the renaming then.
func trackedFiles(source string) ([]string, error) {
	changes, err := exec.Command("git", "-C", source, "status", "--porcelain", "--untracked-files=no").Output()
	if err != nil {
		return nil, fmt.Errorf("git status: %w", err)
	}
	if len(changes) > 0 {
		return nil, errors.New("the checkout has changes: commit them first")
	}
	list, err := exec.Command("git", "-C", source, "ls-files", "-z").Output()
	if err != nil {
		return nil, fmt.Errorf("git ls-files: %w", err)
	}
	return strings.Split(strings.TrimSuffix(string(list), "\x00"), "\x00"), nil
}
