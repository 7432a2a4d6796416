//go:build process

package promises

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
)

// need requires programs in the PATH.
func need(t *testing.T, programs ...string) {
	t.Helper()
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			testenv.Missing(t, "%s is not installed", name)
		}
	}
}

// A script is a file in testdata for bash. It uses the functions of testdata/lib.sh, which also describes its environment.
type script struct {
	name     string            // without the extension
	env      []string          // further variables
	programs map[string]string // further programs in its PATH, by name
}

// scriptSlots limits the scripts that run at a time, so that their servers keep up on a small machine.
var scriptSlots = make(chan struct{}, max(6, runtime.GOMAXPROCS(0)))

// run runs the script with a version, and returns what it has observed.
func (sc script) run(t *testing.T, s subject) (lines []string) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("NOT TESTED: the scripts need Linux")
	}
	need(t, "bash", "curl")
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
	for name, file := range sc.programs {
		must(t, os.Symlink(file, filepath.Join(private, "bin", name)))
	}
	var addresses []string
	for range 12 {
		addresses = append(addresses, port.Free(t))
	}

	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", `. "$TESTDATA/lib.sh"; . "$TESTDATA/$0.sh"`, sc.name)
	cmd.Dir, cmd.SysProcAttr = work, &syscall.SysProcAttr{Setpgid: true}
	cmd.Env = []string{
		"PATH=" + private + "/bin:" + os.Getenv("PATH"), "HOME=" + work, "XDG_STATE_HOME=" + work + "/state",
		"TMPDIR=" + private, "TZ=UTC", "LC_ALL=C", "TESTDATA=" + testdata, "PRIVATE=" + private, "SOURCE=" + s.source,
		"ADDRESSES=" + strings.Join(addresses, " "), "DEV_PORT=" + devPort(t),
		fmt.Sprintf("NETWORK=127.%d.%d", 1+rand.IntN(250), rand.IntN(250)),
	}
	cmd.Env = append(cmd.Env, sc.env...)
	output, err := os.Create(filepath.Join(private, "script.log"))
	must(t, err)
	defer output.Close()
	cmd.Stdout, cmd.Stderr = output, output
	must(t, cmd.Start())
	_ = cmd.Wait()                                      // the exit code is checked below
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // what is left of its process group, after a timeout
	if code := cmd.ProcessState.ExitCode(); code != 0 {
		t.Fatalf("%s.sh exits with %d\n%s", sc.name, code, logTails(private))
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

	outcome := title + " => exit code " + code
	var details []string
	switch mode {
	case "exact":
		return []string{outcome + ", prints " + strconv.Quote(text)}
	case "lines":
		details = strings.Fields(text)
	case "json":
		for decoder := json.NewDecoder(strings.NewReader(text)); ; {
			var value any
			if decoder.Decode(&value) != nil {
				break // a command that fails may print no JSON
			}
			details = append(details, fields("", value)...)
		}
	}
	lines := []string{outcome}
	for _, detail := range details {
		lines = append(lines, title+" => "+detail)
	}
	return lines
}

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
