//go:build process

package promises

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/program"
	"github.com/kvorum/kvorum/test/port"
)

// arrow separates a command from one of its results.
const arrow = " => "

// runs reports whether a subject runs the scripts that were written for a release: its own and those of earlier
// releases. Version 0.2.0 broke the scripts for 0.1.0.
func (s subject) runs(release string) bool {
	if s.version == "0.2.0" {
		return release == s.version
	}
	return s.version == "" || position(release) <= position(s.version)
}

// position returns the index of a release among all releases.
func position(version string) int {
	return slices.IndexFunc(program.Releases, func(r program.Release) bool { return r.Version == version })
}

// probeScripts runs the scripts that every release can run, and those of the releases up to the subject.
func probeScripts(t *testing.T, s subject) (lines []string) {
	scripts := scriptsIn(t, "scripts/all")
	for _, r := range program.Releases {
		if s.runs(r.Version) {
			scripts = append(scripts, scriptsIn(t, "scripts/"+r.Version)...)
		}
	}
	scripts = slices.DeleteFunc(scripts, func(script string) bool { return !selected(strings.TrimPrefix(script, "scripts/")) })
	var mu sync.Mutex
	concurrently(t, scripts, func(t *testing.T, script string) {
		observed := runScript(t, s, script, 0)
		mu.Lock()
		defer mu.Unlock()
		for _, line := range observed {
			lines = append(lines, strings.TrimPrefix(script, "scripts/")+line)
		}
	})
	return lines
}

// scriptsIn returns the scripts in a directory of testdata, without their extension.
func scriptsIn(t *testing.T, dir string) (names []string) {
	entries, err := os.ReadDir(filepath.Join("testdata", dir))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		names = append(names, path.Join(dir, strings.TrimSuffix(e.Name(), ".sh")))
	}
	return names
}

// makeSamples lets a release store its samples, unless they exist: stored data never changes.
func makeSamples(t *testing.T, s subject) {
	kinds := []string{"", "-records"}
	if s.version == "0.5.0" {
		kinds = append(kinds, "-markers")
	}
	for _, kind := range kinds {
		if _, err := os.Stat(filepath.Join("testdata", "samples", s.version+kind+".tar.gz")); err != nil {
			runScript(t, s, "samples/make"+kind, 0)
		}
	}
}

func needShell(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil || runtime.GOOS != "linux" {
		t.Skip("NOT TESTED: the scripts need Linux and curl")
	}
}

// scriptSlots limits the scripts that run at a time, so that their servers keep up on a small machine.
var scriptSlots = make(chan struct{}, max(6, runtime.GOMAXPROCS(0)))

// runScript runs a script with the functions of testdata/lib.sh, which describes its environment, and returns what
// it has observed.
func runScript(t *testing.T, s subject, script string, wantCode int) (lines []string) {
	t.Helper()
	needShell(t)
	scriptSlots <- struct{}{}
	defer func() { <-scriptSlots }()

	testdata, err := filepath.Abs("testdata")
	must(t, err)
	root := t.TempDir()
	work, private := filepath.Join(root, "work"), filepath.Join(root, "private")
	for _, dir := range []string{work, private + "/bin", private + "/observed"} {
		must(t, os.MkdirAll(dir, 0o700))
	}
	for _, name := range []string{"kvorum", "etcd", "etcdctl", "etcdutl"} {
		must(t, os.Symlink(s.program, filepath.Join(private, "bin", name)))
	}
	var addresses []string
	for range 12 {
		addresses = append(addresses, port.Free(t))
	}

	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", `. "$TESTDATA/lib.sh"; . "$TESTDATA/$0.sh"`, script)
	cmd.Dir, cmd.SysProcAttr = work, &syscall.SysProcAttr{Setpgid: true}
	cmd.Env = []string{
		"PATH=" + private + "/bin:" + os.Getenv("PATH"), "HOME=" + work, "XDG_STATE_HOME=" + work + "/state",
		"TMPDIR=" + private, "TZ=UTC", "LC_ALL=C", "TESTDATA=" + testdata, "PRIVATE=" + private, "VERSION=" + s.version,
		"ADDRESSES=" + strings.Join(addresses, " "), "DEV_PORT=" + devPort(t),
		fmt.Sprintf("NETWORK=127.%d.%d", 1+rand.IntN(250), rand.IntN(250)),
	}
	output, err := os.Create(filepath.Join(private, "script.log"))
	must(t, err)
	defer output.Close()
	cmd.Stdout, cmd.Stderr = output, output
	must(t, cmd.Start())
	_ = cmd.Wait()                                      // the exit code is checked below
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // what is left of its process group, after a timeout
	if code := cmd.ProcessState.ExitCode(); code != wantCode {
		t.Fatalf("%s.sh exits with %d, want %d\n%s", script, code, wantCode, logTails(private))
	}

	observations, err := filepath.Glob(private + "/observed/*.what")
	must(t, err)
	for _, name := range observations {
		lines = append(lines, readObservation(t, strings.TrimSuffix(name, ".what"), root)...)
	}
	return lines
}

// devPort reserves a port for "kvorum dev", and the peer port that it derives from it.
func devPort(t *testing.T) string {
	for range 1000 {
		n := 10_000 + rand.IntN(9_000)
		if port.Take(t, fmt.Sprintf("127.0.0.1:%d", n), fmt.Sprintf("127.0.0.1:%d", n+10_001)) {
			return strconv.Itoa(n)
		}
	}
	t.Fatal("no free ports found")
	return ""
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func logTails(dir string) (text string) {
	logs, _ := filepath.Glob(filepath.Join(dir, "*.log"))
	for _, name := range logs {
		log, _ := os.ReadFile(name)
		text += fmt.Sprintf("== %s\n%s\n", filepath.Base(name), log[max(0, len(log)-1500):])
	}
	return text
}

// readObservation converts the files that the function observe of lib.sh has written for one command into lines.
func readObservation(t *testing.T, base, root string) []string {
	what := readLines(t, base+".what")
	mode, title, code := what[0], what[1], what[2]
	stdout, err := os.ReadFile(base + ".out")
	must(t, err)
	text := strings.ReplaceAll(string(stdout), root, "")

	results := append(created(readLines(t, base+".before"), readLines(t, base+".after")), "exit code "+code)
	switch mode {
	case "exact":
		results = append(results, "prints "+strconv.Quote(text))
	case "shape":
		results = append(results, shapeOf(text)...)
	}
	for i, result := range results {
		results[i] = title + arrow + result
	}
	return results
}

// created describes the files that are new. The content of a data directory is not part of any promise.
func created(before, after []string) (results []string) {
	added := setOf(after).without(setOf(before))
	for _, name := range added {
		if dir, ok := strings.CutSuffix(name, "/identity.json"); ok {
			results = append(results, "creates the data directory "+varying.ReplaceAllString(dir, "#"))
		}
	}
	for _, name := range added {
		inDataDirectory := func(other string) bool {
			dir, ok := strings.CutSuffix(other, "identity.json")
			return ok && strings.HasPrefix(name, dir)
		}
		if !slices.ContainsFunc(after, inDataDirectory) {
			results = append(results, "creates "+varying.ReplaceAllString(name, "#"))
		}
	}
	return results
}

// shapeOf returns the fields of JSON, or else the lines of a text without what varies between runs, which
// includes the width of columns.
func shapeOf(text string) (results []string) {
	var value any
	if json.Unmarshal([]byte(text), &value) == nil && strings.ContainsAny(text, "{[") {
		return fields("", value)
	}
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			results = append(results, "prints "+strings.Join(strings.Fields(varying.ReplaceAllString(line, "#")), " "))
		}
	}
	return results
}

// varying are versions, IDs, numbers, times and sizes, which differ between runs and versions.
var varying = regexp.MustCompile(`\(devel\)|\bv\d+\.[\d.]+|[0-9a-f]{10,}|\d[\d.:TZ-]*( ?([kKMG]i?)?B\b|[mµn]?s\b)?`)

// fields returns the paths and types of everything in a JSON value.
func fields(path string, value any) []string {
	switch v := value.(type) {
	case map[string]any:
		var all []string
		for name, field := range v {
			all = append(all, fields(path+"."+name, field)...)
		}
		return all
	case []any:
		all := []string{path + " is a list"}
		for _, element := range v {
			all = append(all, fields(path+"[]", element)...)
		}
		return all
	}
	return []string{fmt.Sprintf("%s is a %T", path, value)}
}
