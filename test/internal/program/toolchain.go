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
