// Package program builds kvorum for tests and benchmarks: this source, or an earlier commit.
package program

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// A Release is a version that users may run and write scripts for.
type Release struct{ Version, Commit string }

// Releases are all versions before this source, oldest first.
var Releases = []Release{
	{"0.1.0", "0b320a4eab262dc26cd5271a9eb1007a38841511"},
	{"0.2.0", "c5150a4613e5f1f8dbebf020496347afb95d2027"},
	{"0.4.0", "396267ef90d31b3959fc5a65d24471cc4773ef73"},
	{"0.5.0", "f27ee17baf1bd243e588e305a14ae3c5226604c7"},
	{"0.6.0", "659834e07408f63a7d54532bd365d0e87216e375"},
	{"0.7.0", "b4cde306013c99f4ca29cc6048eb2b61255bb0a3"},
	{"0.8.0", "ac898e1e0ae9c0ff751eda83b3ae2e77133ad551"},
	{"0.9.0", "c899a815ed7fdd37ef327a0d2fd86f2f71d37326"},
	{"0.10.0", "b0d7805b19b6d64f239646ae8ecc89ac62f87526"},
}

// Last returns the latest release.
func Last() Release { return Release{"0.11.0", "f705563eba4afc0a433170b878d70ecbc33dc535"} }

// CommitOf returns the commit of a release, which must exist.
func CommitOf(version string) string {
	return Releases[slices.IndexFunc(Releases, func(r Release) bool { return r.Version == version })].Commit
}

// Go returns a go command that runs in dir, with the build configuration of the packages: without cgo. In a
// directory from Source, it uses the Go that the commit needs.
func Go(ctx context.Context, dir string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir, cmd.Env = dir, append(testenv.CallerEnviron(), "CGO_ENABLED=0")
	if filepath.Base(filepath.Dir(dir)) == cacheName {
		UseGoOf(cmd, dir)
	}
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
