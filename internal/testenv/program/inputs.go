package program

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// statSources makes a test's cached result depend on the program's source. The go command knows only the files that
// a running test has accessed, not those of a program that it has built, or the scripts in testdata that it has run.
var statSources = sync.OnceValue(func() error {
	source, err := root()
	if err != nil {
		return err
	}
	return listSources(io.Discard, source, "bin")
})

// otherInputs matches the settings of Go that add files from outside the source directory to a build.
var otherInputs = regexp.MustCompile(`-(overlay|modfile|pgo|toolexec)=|\.work\n`)

// digestInputs returns a hash of what determines the result of a go command: its arguments, the version and the settings of Go,
// and the files in its directory. It returns "" if the result may also depend on other files.
func digestInputs(build *exec.Cmd) (string, error) {
	env := Go(context.Background(), build.Dir,
		"env", "GOVERSION", "GOFLAGS", "GOEXPERIMENT", "GOFIPS140", "GOOS", "GOARCH", "GOAMD64", "GOARM64", "GOWORK")
	var problems strings.Builder
	env.Stderr = &problems
	settings, err := env.Output()
	if err != nil {
		return "", fmt.Errorf("%v: %w\n%s", env, err, &problems)
	}
	if otherInputs.Match(settings) {
		return "", nil
	}
	hash := sha256.New()
	fmt.Fprintln(hash, build.Args, string(settings))
	err = listSources(hash, build.Dir, "bin", "testdata")
	return fmt.Sprintf("%x\n", hash.Sum(nil)), err
}

// listSources identifies each file of a source directory that may be part of a program. It omits hidden and skipped directories.
func listSources(w io.Writer, source string, skipped ...string) error {
	source += string(filepath.Separator) // so that the walk enters a symbolic link
	return filepath.WalkDir(source, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != source && (slices.Contains(skipped, entry.Name()) || entry.Name()[0] == '.'):
			return fs.SkipDir
		case !entry.IsDir() && !strings.HasSuffix(path, "_test.go"):
			_, err = io.WriteString(w, identify(path))
		}
		return err
	})
}

// identify returns a line that changes when a file is written, created or deleted.
func identify(path string) string {
	info, err := os.Stat(path)
	if err != nil {
		return fmt.Sprintln(err)
	}
	return fmt.Sprintln(path, info.Size(), info.ModTime().UnixNano())
}
