package program

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/fileio"
)

// cacheDir returns a directory for the source or the program of one version. It outlives the tests, so that all
// packages and later runs share it.
func cacheDir(name string) string {
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}
	return filepath.Join(cache, "kvorum-tests", name)
}

// root returns the directory of the module that contains cmd/kvorum.
var root = sync.OnceValues(func() (string, error) {
	dir, err := os.Getwd()
	for err == nil {
		if _, missing := os.Stat(filepath.Join(dir, "cmd", "kvorum", "main.go")); missing == nil {
			return dir, nil
		}
		if dir == filepath.Dir(dir) {
			err = errors.New("the tests must run within the source of kvorum")
		}
		dir = filepath.Dir(dir)
	}
	return "", err
})

// BuildCurrent returns the program of this source. The first package of a run builds it, and the others find it up to
// date. It is for TestMain; tests call Current.
var BuildCurrent = sync.OnceValues(func() (string, error) {
	source, err := root()
	if err != nil {
		return "", err
	}
	return build(source, fmt.Sprintf("checkout-%.6x", sha256.Sum256([]byte(source))))
})

// Current returns the program of this source.
func Current(t testing.TB) string {
	t.Helper()
	binary, err := BuildCurrent()
	if err == nil {
		err = statSources()
	}
	if err != nil {
		t.Fatal(err)
	}
	return binary
}

// build builds the program of a source directory into the cache, unless it is up to date there.
func build(source, name string) (string, error) {
	return buildPackage(source, "./cmd/kvorum", name, "kvorum")
}

// builds has a function for each program that this process has asked for, which updates it once.
var builds sync.Map

// buildPackage builds a main package into a file of the cache directory with a name.
func buildPackage(source, path, name, file string) (string, error) {
	once, _ := builds.LoadOrStore(filepath.Join(name, file), sync.OnceValues(func() (string, error) {
		return update(source, path, name, file)
	}))
	return once.(func() (string, error))()
}

// update runs the go command for buildPackage. Other processes wait meanwhile.
//
// The go command needs over a second of processor time even to find a program up to date, and most packages of tests ask for
// several. So it runs only if the inputs differ from those that a file beside the program records.
func update(source, path, name, file string) (string, error) {
	dir := cacheDir(filepath.Join("bin", name))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	// Truncating the file would change its time, which invalidates the cached results of all tests that have opened it.
	lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	for err = fileio.Lock(lock); errors.Is(err, fileio.ErrLocked); err = fileio.Lock(lock) {
		time.Sleep(50 * time.Millisecond) // another package is building it
	}
	if err != nil {
		return "", err
	}

	// Without debug information, the program is linked faster.
	binary, record := filepath.Join(dir, file), filepath.Join(dir, file+".inputs")
	cmd := Go(context.Background(), source, "build", "-buildvcs=false", "-ldflags=-s -w", "-o", binary, path)
	inputs, err := digestInputs(cmd)
	if err != nil {
		return "", err
	}
	recorded, _ := os.ReadFile(record) // a missing record differs from all inputs
	if inputs != "" && string(recorded) == inputs+identify(binary) {
		return binary, nil
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%v: %w\n%s", cmd, err, out)
	}
	return binary, os.WriteFile(record, []byte(inputs+identify(binary)), 0o644)
}
