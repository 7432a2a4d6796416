//go:build process

package vm

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

var (
	dist   = flag.String("dist", "../../dist", `directory with the output of "make packages"`)
	linger = flag.Duration("linger", 0, "how long the guests of a failed test keep running, for inspection")
)

// stepTimeout bounds each step. Emulated guests are slow, especially on a busy host.
const stepTimeout = 15 * time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually repeats try until it succeeds.
func eventually(t *testing.T, what string, try func() error) {
	t.Helper()
	began := time.Now()
	for err := try(); err != nil; err = try() {
		if time.Since(began) > stepTimeout {
			t.Fatalf("waited %v for %s: %v", stepTimeout, what, err)
		}
		time.Sleep(min(3*time.Second, 100*time.Millisecond+time.Since(began)/10))
	}
}

// installed returns the paths of programs, or skips the test.
func installed(t *testing.T, names ...string) (paths []string) {
	t.Helper()
	testenv.Campaign(t)
	for _, name := range names {
		path, err := exec.LookPath(name)
		if err != nil {
			testenv.Missing(t, `%s is not installed: run "make vm"`, name)
		}
		paths = append(paths, path)
	}
	return paths
}

// output runs a command on the host. The error includes the output.
func output(cmd *exec.Cmd) (string, error) {
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%v: %w\n%s", cmd, err, out)
	}
	return string(out), err
}

func onHost(t *testing.T, args ...string) string {
	t.Helper()
	out, err := output(exec.Command(args[0], args[1:]...))
	must(t, err)
	return out
}

// shipped returns the path of the package whose name ends with suffix.
func shipped(t *testing.T, suffix string) string {
	t.Helper()
	testenv.Campaign(t)
	found, _ := filepath.Glob(filepath.Join(*dist, "kvorum-*"+suffix))
	if len(found) != 1 {
		testenv.Missing(t, `%s has %d packages that end with %s: run "make vm"`, *dist, len(found), suffix)
	}
	return found[0]
}

// shippedBinary unpacks the program for an architecture.
func shippedBinary(t *testing.T, arch string) string {
	t.Helper()
	archive, dir := shipped(t, "linux-"+arch+".tar.gz"), t.TempDir()
	onHost(t, "tar", "-C", dir, "-xf", archive)
	return filepath.Join(dir, strings.TrimSuffix(filepath.Base(archive), ".tar.gz"), "bin", "kvorum")
}

// systemImage returns the directory with the output of guest/build.sh, which it runs if the script has changed.
func systemImage(t *testing.T) string {
	t.Helper()
	script, err := os.ReadFile("guest/build.sh")
	must(t, err)
	cache, err := os.UserCacheDir()
	must(t, err)
	dir := filepath.Join(cache, "kvorum-vm", fmt.Sprintf("%.8x", sha256.Sum256(script)))
	if _, err := os.Stat(dir); err == nil {
		return dir
	}
	installed(t, "debootstrap", "ssh-keygen")
	t.Log("building the guest in", dir)
	must(t, os.MkdirAll(filepath.Dir(dir), 0o700))
	build := exec.Command("bash", "-c", string(script))
	build.Env = testenv.CallerEnviron()
	build.Dir, err = os.MkdirTemp(filepath.Dir(dir), "unfinished-")
	must(t, err)
	_, err = output(build)
	must(t, err)
	must(t, os.Rename(build.Dir, dir))
	return dir
}

// payload returns a disk image with the scripts of the guests and the named files and directories.
func payload(t *testing.T, files ...string) string {
	t.Helper()
	content, image := t.TempDir(), filepath.Join(t.TempDir(), "payload.img")
	onHost(t, append([]string{"cp", "-rL", "-t", content, "guest/."}, files...)...)
	onHost(t, "mkfs.ext4", "-q", "-O", "^has_journal", "-d", content, image, "2G")
	must(t, os.RemoveAll(content))
	return image
}
