//go:build process

package promises

import (
	"flag"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/internal/program"
)

var (
	record = flag.Bool("record", false, "let the releases write their references, and the samples that are missing")
	only   = flag.String("scripts", "", "run only the scripts whose names match this regular expression")
)

// selected reports whether -scripts selects a script, such as "all/keys".
func selected(script string) bool { return regexp.MustCompile(*only).MatchString(script) }

// split separates the lines of a probe's reference that this run produces from those of the scripts that it leaves out.
func split(probe string, reference lineSet) (probed, left lineSet) {
	probed, left = lineSet{}, lineSet{}
	for line := range reference {
		if probe == "scripts" && *only != "" && !selected(line[:strings.IndexAny(line, ",:")]) {
			left[line] = true
		} else {
			probed[line] = true
		}
	}
	return probed, left
}

// A subject is the version that a probe examines.
type subject struct {
	version         string // empty for this source
	program, source string
}

func current(t *testing.T) subject { return subject{program: process.Binary(t), source: "../.."} }

// probes are named after their file in a reference.
var probes = map[string]func(*testing.T, subject) []string{
	"commands":  probeCommands,
	"generated": probeGenerated,
	"go":        func(t *testing.T, s subject) []string { return exported(t, s).lines() },
	"scripts":   probeScripts,
	"server":    probeServer,
	"variables": probeVariables,
}

// lineSet holds the lines of a probe.
type lineSet map[string]bool

func setOf(lines []string) lineSet {
	set := lineSet{}
	for _, line := range lines {
		set[line] = true
	}
	return set
}

func (s lineSet) sorted() []string { return slices.Sorted(maps.Keys(s)) }

// without returns the lines that other lacks.
func (s lineSet) without(other lineSet) []string {
	return slices.DeleteFunc(s.sorted(), func(line string) bool { return other[line] })
}

// resultsLike returns the results of the command of a line, if it has one.
func (s lineSet) resultsLike(line string) (found []string) {
	if command, _, ok := strings.Cut(line, arrow); ok {
		for other := range s {
			if strings.HasPrefix(other, command+arrow) {
				found = append(found, other)
			}
		}
	}
	slices.Sort(found)
	return found
}

func referenceFile(version, probe string) string {
	return filepath.Join("testdata", "reference", version, probe+".txt")
}

func readReference(t *testing.T, version, probe string) lineSet {
	t.Helper()
	return setOf(readLines(t, referenceFile(version, probe)))
}

// readReferences returns the lines of all probes.
func readReferences(t *testing.T, version string) lineSet {
	all := lineSet{}
	for probe := range probes {
		maps.Copy(all, readReference(t, version, probe))
	}
	return all
}

func readLines(t *testing.T, name string) []string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
}

// concurrently runs a subtest for each name at the same time, whatever -parallel says: they mostly wait.
func concurrently(t *testing.T, names []string, test func(t *testing.T, name string)) {
	var running sync.WaitGroup
	for _, name := range names {
		running.Go(func() { t.Run(name, func(t *testing.T) { test(t, name) }) })
	}
	running.Wait()
}

// TestReference checks that this source still produces every line of every reference.
func TestReference(t *testing.T) {
	testenv.Full(t)
	s, excuses := current(t), readExcuses(t)
	concurrently(t, slices.Sorted(maps.Keys(probes)), func(t *testing.T, probe string) {
		references := map[string]lineSet{}
		for _, r := range program.Releases {
			references[r.Version], _ = split(probe, readReference(t, r.Version, probe))
		}
		if probe == "go" {
			compareGo(t, exported(t, s), references, excuses)
			return
		}
		now := setOf(probes[probe](t, s))
		if t.Failed() {
			return
		}
		for _, r := range program.Releases {
			for _, line := range excuses.unexcused(references, r.Version, now) {
				t.Errorf("version %s has, and this one lacks: %s%s", r.Version, line, instead(line, now))
			}
		}
	})
}

// instead returns what the command of a missing line results in now.
func instead(line string, now lineSet) (text string) {
	for _, other := range now.resultsLike(line) {
		if _, result, _ := strings.Cut(other, arrow); len(text) < 600 {
			text += "\n\tnow: " + result
		}
	}
	return text
}

func wantUnedited(t *testing.T, version, probe string, produced lineSet) {
	file := referenceFile(version, probe)
	if *only != "" {
		_, left := split(probe, readReference(t, version, probe))
		maps.Copy(produced, left)
	}
	if *record {
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(strings.Join(produced.sorted(), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	recorded := setOf(readLines(t, file))
	for _, line := range produced.without(recorded) {
		t.Errorf("%s lacks what the release produces: %s", file, line)
	}
	for _, line := range recorded.without(produced) {
		t.Errorf("%s has what the release does not produce: %s", file, line)
	}
}

// TestReference_RunsEveryCommand keeps a break from being hidden by deleting its command from a script.
func TestReference_RunsEveryCommand(t *testing.T) {
	for _, r := range program.Releases {
		var run strings.Builder
		for line := range readReference(t, r.Version, "scripts") {
			command, _, _ := strings.Cut(line, arrow)
			run.WriteString(command + " \n")
		}
		for line := range readReference(t, r.Version, "commands") {
			isCommand := strings.HasPrefix(line, "kvorum ") && !strings.Contains(line, " -")
			if isCommand && !strings.Contains(run.String(), line+" ") {
				t.Errorf("no script runs %q with version %s", line, r.Version)
			}
		}
	}
}
