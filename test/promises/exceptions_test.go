package promises

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/program"
)

// An excuse permits some lines of the references to be missing.
type excuse struct {
	name     string
	versions []string
	patterns []*regexp.Regexp
}

type excuses []excuse

func (all excuses) cover(version, line string) bool {
	return slices.ContainsFunc(all, func(e excuse) bool {
		matches := func(p *regexp.Regexp) bool { return p.MatchString(line) }
		return slices.Contains(e.versions, version) && slices.ContainsFunc(e.patterns, matches)
	})
}

func readExcuses(t *testing.T) excuses {
	return slices.Concat(readExceptions(t), readContradictions(t))
}

// readExceptions reads the headers of the scripts in testdata/exceptions:
//
//	# wrong in: VERSION...
//	# excuses: PATTERN
func readExceptions(t *testing.T) (all excuses) {
	for _, script := range scriptsIn(t, "exceptions") {
		e := excuse{name: script}
		for _, line := range readLines(t, filepath.Join("testdata", script+".sh")) {
			if versions, ok := strings.CutPrefix(line, "# wrong in: "); ok {
				e.versions = strings.Fields(versions)
			} else if pattern, ok := strings.CutPrefix(line, "# excuses: "); ok {
				e.patterns = append(e.patterns, regexp.MustCompile(pattern))
			}
		}
		if len(e.versions) == 0 {
			t.Errorf("%s names no version", script)
		}
		all = append(all, e)
	}
	return all
}

// readContradictions reads lines "NAME VERSION: reason", each followed by indented patterns.
func readContradictions(t *testing.T) (all excuses) {
	for _, line := range readLines(t, "testdata/contradictions.txt") {
		if pattern, ok := strings.CutPrefix(line, "  "); ok {
			last := &all[len(all)-1]
			last.patterns = append(last.patterns, regexp.MustCompile(pattern))
		} else if head, _, _ := strings.Cut(line, ":"); !strings.HasPrefix(line, "#") {
			name, version, _ := strings.Cut(head, " ")
			all = append(all, excuse{name: name, versions: []string{version}})
		}
	}
	return all
}

// wrongResult is the exit code of the function wrong in lib.sh.
const wrongResult = 3

// runExceptions expects a release to show the wrong results that are attributed to it, and this source to show none.
func runExceptions(t *testing.T, s subject) {
	var scripts []string
	for _, e := range readExceptions(t) {
		if s.version == "" || slices.Contains(e.versions, s.version) {
			scripts = append(scripts, e.name)
		}
	}
	want := wrongResult
	if s.version == "" {
		want = 0
	}
	concurrently(t, scripts, func(t *testing.T, script string) { runScript(t, s, script, want) })
}

func TestExceptions_AreCorrected(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	runExceptions(t, current(t))
}

// excusedMax is the number of lines of a reference that one pattern may match.
const excusedMax = 8

// matching returns the lines of a reference that a pattern matches. It rejects stale and sweeping patterns.
func matching(t *testing.T, version string, pattern *regexp.Regexp) (found []string) {
	for probe := range probes {
		for line := range readReference(t, version, probe) {
			if pattern.MatchString(line) {
				found = append(found, line)
			}
		}
	}
	if len(found) == 0 || len(found) > excusedMax {
		t.Errorf("%q matches %d lines of version %s, want 1 to %d", pattern, len(found), version, excusedMax)
	}
	return found
}

func TestExceptions_AreNarrow(t *testing.T) {
	for _, e := range readExceptions(t) {
		for _, version := range e.versions {
			for _, pattern := range e.patterns {
				matching(t, version, pattern)
			}
		}
	}
}

// TestContradictions_AreBetweenReleases accepts only lines that the next release was probed for, and lacks. So this
// source can add no contradiction.
func TestContradictions_AreBetweenReleases(t *testing.T) {
	for _, c := range readContradictions(t) {
		version := c.versions[0]
		next := 1 + slices.IndexFunc(program.Releases, func(r program.Release) bool { return r.Version == version })
		if next == 0 || next == len(program.Releases) {
			t.Fatalf("%s: no release follows version %q", c.name, version)
		}
		for _, pattern := range c.patterns {
			lines := matching(t, version, pattern)
			for probe := range probes {
				later := readReference(t, program.Releases[next].Version, probe)
				for _, line := range lines {
					if later[line] || strings.HasPrefix(line, version+"/") {
						t.Errorf("%s: the next release does not contradict: %s", c.name, line)
					}
				}
			}
		}
	}
}
