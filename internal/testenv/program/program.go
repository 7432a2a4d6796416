// Package program builds kvorum for tests and benchmarks: this source, or an earlier commit.
package program

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// A Release is a version that users may run and write scripts for.
type Release struct{ Version, Commit string }

// Last returns the latest release, which is the only earlier version that the tests build.
func Last() Release { return Release{"0.11.0", "f705563eba4afc0a433170b878d70ecbc33dc535"} }

// Go returns a go command that runs in dir, with the build configuration of the packages: without cgo.
func Go(ctx context.Context, dir string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir, cmd.Env = dir, append(testenv.CallerEnviron(), "CGO_ENABLED=0")
	return cmd
}

// Source returns a directory with the source of a commit. It skips the test in a shallow clone.
func Source(t testing.TB, commit string) string {
	t.Helper()
	root, err := root()
	if err != nil {
		t.Fatal(err)
	}
	dir := cacheDir(commit)
	if _, err := os.Stat(dir); err == nil {
		return dir
	}
	archive := filepath.Join(t.TempDir(), "source.tar")
	if out, err := exec.Command("git", "-C", root, "archive", "--output="+archive, commit).CombinedOutput(); err != nil {
		shallow, err := exec.Command("git", "-C", root, "rev-parse", "--is-shallow-repository").Output()
		if err == nil && strings.TrimSpace(string(shallow)) != "true" {
			t.Fatalf("commit %.7s is missing, although this is not a shallow clone: %s", commit, out)
		}
		t.Skipf("NOT TESTED: this clone lacks commit %.7s: git fetch --unshallow", commit)
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		t.Fatal(err)
	}
	partial, err := os.MkdirTemp(filepath.Dir(dir), "partial-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(partial)
	run(t, exec.Command("tar", "-xf", archive, "-C", partial))
	if err := os.Rename(partial, dir); err != nil {
		if _, missing := os.Stat(dir); missing != nil { // otherwise another test was faster
			t.Fatal(err)
		}
	}
	return dir
}

// Build returns the program of a commit, which it builds only once. The test must not change the file.
func Build(t testing.TB, commit string) string {
	t.Helper()
	binary, err := build(Source(t, commit), commit)
	if err != nil {
		t.Fatal(err)
	}
	return binary
}

func run(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	var problems strings.Builder
	cmd.Stderr = &problems
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, &problems)
	}
	return strings.TrimSpace(string(out))
}
