package program

import (
	"errors"
	"go/version"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// unrecordedGo is the tested Go of the commits without the file .go-version, which include all releases up to 0.7.0.
const unrecordedGo = "go1.26.8"

// UseGoOf makes a go command use the Go that the source of an earlier commit needs. That source cannot be changed, and a newer
// Go may not build it: one of Pebble's dependencies excludes the versions that it does not know.
func UseGoOf(cmd *exec.Cmd, source string) {
	toolchain, err := toolchainFor(source, runtime.Version())
	if toolchain != "" {
		cmd.Env = append(cmd.Environ(), "GOTOOLCHAIN="+toolchain)
	}
	cmd.Err = errors.Join(cmd.Err, err)
}

// ForExportData returns a path of a source in which Go writes export data that this test can read. That excludes a newer Go, so
// the installed one then builds the source. A release requires only the Go in its go.mod.
func ForExportData(t testing.TB, source string) string {
	t.Helper()
	toolchain, err := toolchainFor(source, runtime.Version())
	if err != nil {
		t.Fatal(err)
	}
	if version.Compare(toolchain, runtime.Version()) <= 0 {
		return source
	}
	link := filepath.Join(t.TempDir(), "source") // Go selects a toolchain only within the cache
	if err := os.Symlink(source, link); err != nil {
		t.Fatal(err)
	}
	return link
}

// toolchainFor returns the tested Go of a source, or "" if the installed one differs from that at most in its patch number. The
// build then downloads nothing, and shares the build cache with this source.
func toolchainFor(source, installed string) (string, error) {
	tested := unrecordedGo
	if text, err := os.ReadFile(filepath.Join(source, ".go-version")); err == nil {
		tested = "go" + strings.TrimSpace(string(text))
	} else if !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	if version.Lang(installed) == version.Lang(tested) {
		return "", nil
	}
	return tested, nil
}
