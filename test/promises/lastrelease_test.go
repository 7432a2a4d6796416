//go:build process

package promises

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/program"
)

// A subject is a version under test.
type subject struct{ program, source string }

func current(t *testing.T) subject {
	source, err := filepath.Abs("../..")
	must(t, err)
	return subject{process.Binary(t), source}
}

func subjectAt(t *testing.T, commit string) subject {
	return subject{program.Build(t, commit), program.Source(t, commit)}
}

func lastRelease(t *testing.T) subject { return subjectAt(t, program.Last().Commit) }

// A probe describes a part of a version's interface, with one line for each fact that programs may depend on.
type probe func(*testing.T, subject) []string

// featureScripts are the scripts of the full tier: one for each feature, and one for the values that mixed clusters must derive alike.
var featureScripts = []string{"keys", "locks", "queues", "services", "releases", "derived"}

// probes returns all probes by their names.
func probes(t *testing.T) map[string]probe {
	all := map[string]probe{
		"commands": probeCommands, "variables": probeVariables, "server": probeServer, "openapi": probeOpenAPI,
		"go": probeGo, "python": probePython, "node": probeNode, "java": probeJava,
	}
	for _, name := range namesIn(t, "scripts", ".sh") {
		all["script-"+name] = func(t *testing.T, s subject) []string {
			if !slices.Contains(featureScripts, name) {
				testenv.Campaign(t)
			}
			return script{name: "scripts/" + name}.run(t, s)
		}
	}
	return all
}

// TestLastRelease runs each probe on the last release and on this source. This source may add lines, but it must keep those of
// the release, except for the deliberate differences.
func TestLastRelease(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	all, differences := probes(t), readDifferences(t)
	release, source := lastRelease(t), current(t)
	concurrently(t, slices.Sorted(maps.Keys(all)), func(t *testing.T, name string) {
		released, now := all[name](t, release), all[name](t, source)
		if len(released) == 0 {
			t.Fatal("the probe finds nothing in the release")
		}
		lost := without(released, now)
		for _, pattern := range differences[name] {
			before := len(lost)
			if lost = slices.DeleteFunc(lost, pattern.MatchString); len(lost) == before {
				t.Errorf("%s: %q matches no difference", differencesFile, pattern)
			}
		}
		if len(lost) > 0 {
			t.Errorf("only version %s has:\n%s\n\nonly this source has:\n%s",
				program.Last().Version, strings.Join(lost, "\n"), strings.Join(without(now, released), "\n"))
		}
	})
}

const differencesFile = "testdata/differences.txt"

// readDifferences returns, for each probe, the patterns of the lines that this source has deliberately changed or removed.
func readDifferences(t *testing.T) map[string][]*regexp.Regexp {
	known, patterns := probes(t), map[string][]*regexp.Regexp{}
	for _, line := range readLines(t, differencesFile) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		name, expression, _ := strings.Cut(line, ": ")
		pattern, err := regexp.Compile(expression)
		if known[name] == nil || expression == "" || err != nil {
			t.Fatalf("%s: want PROBE: REGULAR EXPRESSION, got %q (%v)", differencesFile, line, err)
		}
		patterns[name] = append(patterns[name], pattern)
	}
	return patterns
}

// without returns the lines that others lacks, sorted and without duplicates.
func without(lines, others []string) []string {
	set := map[string]bool{}
	for _, line := range lines {
		set[line] = true
	}
	for _, line := range others {
		delete(set, line)
	}
	return slices.Sorted(maps.Keys(set))
}

func readLines(t *testing.T, name string) []string {
	t.Helper()
	text, err := os.ReadFile(name)
	must(t, err)
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
}

// namesIn returns the files with a suffix in a directory of testdata, without that suffix.
func namesIn(t *testing.T, dir, suffix string) (names []string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("testdata", dir, "*"+suffix))
	if len(files) == 0 {
		t.Fatalf("testdata/%s has no file *%s (%v)", dir, suffix, err)
	}
	for _, file := range files {
		names = append(names, strings.TrimSuffix(filepath.Base(file), suffix))
	}
	return names
}

// concurrently runs a subtest for each name at the same time, regardless of -parallel, because they mostly wait.
func concurrently(t *testing.T, names []string, test func(t *testing.T, name string)) {
	var running sync.WaitGroup
	for _, name := range names {
		running.Go(func() { t.Run(name, func(t *testing.T) { test(t, name) }) })
	}
	running.Wait()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
