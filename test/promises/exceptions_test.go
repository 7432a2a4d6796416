package promises

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// An excuse permits some lines of the references to be missing.
type excuse struct {
	name     string
	versions []string
	patterns []*regexp.Regexp

	prevailing string // for a contradiction: the release whose behavior this source has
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

var contradiction = regexp.MustCompile(`^([\w-]+): (\S+) overrides ([\d. ]+): \S`)

// readContradictions reads lines "NAME: VERSION overrides VERSION...: reason", each followed by indented patterns.
func readContradictions(t *testing.T) (all excuses) {
	for _, line := range readLines(t, "testdata/contradictions.txt") {
		if pattern, ok := strings.CutPrefix(line, "  "); ok {
			last := &all[len(all)-1]
			last.patterns = append(last.patterns, regexp.MustCompile(pattern))
		} else if m := contradiction.FindStringSubmatch(line); m != nil {
			all = append(all, excuse{name: m[1], prevailing: m[2], versions: strings.Fields(m[3])})
		} else if !strings.HasPrefix(line, "#") {
			t.Fatalf("contradictions.txt: want NAME: VERSION overrides VERSION...: reason, got %q", line)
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
		if selected(e.name) && (s.version == "" || slices.Contains(e.versions, s.version)) {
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

// TestContradictions_AreBetweenReleases accepts only lines that the prevailing release was probed for, and lacks. So
// this source can add no contradiction.
func TestContradictions_AreBetweenReleases(t *testing.T) {
	for _, c := range readContradictions(t) {
		var prevailing []string
		for probe := range probes {
			prevailing = append(prevailing, readReference(t, c.prevailing, probe).sorted()...)
		}
		for _, version := range c.versions {
			for _, pattern := range c.patterns {
				for _, line := range matching(t, version, pattern) {
					if !contradicts(prevailing, line) {
						t.Errorf("%s: version %s does not contradict: %s", c.name, c.prevailing, line)
					}
				}
			}
		}
	}
}

// contradicts reports whether the lines of a release have another result for the command of a line, or another
// default. A name that a release lacks is not a contradiction: commands, flags, routes and metrics stay.
func contradicts(release []string, line string) bool {
	if slices.Contains(release, line) {
		return false
	}
	command, _, isResult := strings.Cut(line, arrow)
	if !isResult {
		return isDefault.MatchString(line)
	}
	return slices.ContainsFunc(release, func(other string) bool { return strings.HasPrefix(other, command+arrow) })
}

var isDefault = regexp.MustCompile(`, default |^--\S+ is |^ETCD_\w+ sets `)
