package mutants

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

var seeds = flag.String("runs", "500", "within how many seeds the simulator must find a mutant")

// TestMutants runs the tests that have to find each mutant.
func TestMutants(t *testing.T) {
	testenv.Campaign(t)
	root := repository(t)
	for _, m := range testenv.Sample(t, 6, mutants) {
		for _, s := range m.foundBy {
			t.Run(m.name+"/"+s.dir, func(t *testing.T) {
				o := overlay{}
				if err := o.apply(root, m); err != nil {
					t.Fatal(err)
				}
				binary := filepath.Join(t.TempDir(), "suite.test")
				build := command(t, root, "go", "test", "-c", "-tags=process", "-vet=off", "-ldflags=-s -w",
					"-overlay", o.write(t), "-o", binary, "./"+s.dir)
				if out, err := build.CombinedOutput(); err != nil {
					t.Fatalf("%v\n%s", err, out)
				}

				args := []string{"-test.run", s.tests, "-test.failfast"}
				if m.isInLibrary() {
					args = append(args, "-libraries", o.copyLibraries(t, root))
				}
				if s.dir == simulation.dir {
					args = append(args, "-runs", *seeds, "-failures", "1")
				}
				if s == worldSimulation {
					args = append(args, "-runs", "200", "-duration", "10m", "-reduce=false")
				}
				began := time.Now()
				out, err := command(t, filepath.Join(root, s.dir), binary, args...).CombinedOutput()
				took := time.Since(began).Round(time.Millisecond)
				found := failure.Find(out) // a test that was killed has found nothing
				if err == nil || found == nil {
					t.Fatalf("%s: not found in %v: %v", m.like, took, err)
				}
				t.Logf("%s: found after %v: %.300s", m.like, took, bytes.TrimSpace(found))
			})
		}
	}
}

// failure matches the first line of a failure in the output of a test.
var failure = regexp.MustCompile(`(?m)^ +\w+_test\.go:\d+: .*|^panic: .*`)

// An overlay holds the changed text of files, by their absolute path.
type overlay map[string]string

// apply makes a mutant's edits.
func (o overlay) apply(root string, m mutant) error {
	path := filepath.Join(root, m.file)
	text, ok := o[path]
	if !ok {
		original, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		text = string(original)
	}
	for i := 0; i < len(m.edits); i += 2 {
		if n := strings.Count(text, m.edits[i]); n != 1 {
			return fmt.Errorf("mutant %q: %s contains this text %d times, not once: %s", m.name, m.file, n, m.edits[i])
		}
		text = strings.Replace(text, m.edits[i], m.edits[i+1], 1)
	}
	o[path] = text
	if m.and != nil {
		return o.apply(root, *m.and)
	}
	return nil
}

// write writes the files and returns the name of the file for go build -overlay.
func (o overlay) write(t *testing.T) string {
	dir := t.TempDir()
	replace := map[string]string{}
	for path, text := range o {
		replace[path] = filepath.Join(dir, strconv.Itoa(len(replace))+".go")
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	encoded, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(name, encoded, 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func command(t *testing.T, dir, name string, args ...string) *exec.Cmd {
	c := exec.CommandContext(t.Context(), name, args...)
	c.Dir, c.Env = dir, append(testenv.CallerEnviron(), testenv.TierVariable+"=full")
	return c
}

func repository(t *testing.T) string {
	root, err := filepath.Abs(filepath.Join("..", ".."))
	if err != nil {
		t.Fatal(err)
	}
	return root
}
