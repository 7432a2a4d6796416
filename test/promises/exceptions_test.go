//go:build process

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

func (e excuse) matches(version, line string) bool {
	matches := func(p *regexp.Regexp) bool { return p.MatchString(line) }
	return slices.Contains(e.versions, version) && slices.ContainsFunc(e.patterns, matches)
}

type excuses []excuse

// unexcused returns the lines of a release's reference that are missing now, and that no excuse covers.
//
// A contradiction covers a line only if this source does what the prevailing release does instead, as far as that is
// not wrong. So its patterns may be broad, and two contradictions cannot excuse each other.
func (all excuses) unexcused(references map[string]lineSet, version string, now lineSet) []string {
	wrong := func(version, line string) bool {
		return slices.ContainsFunc(all, func(e excuse) bool { return e.prevailing == "" && e.matches(version, line) })
	}
	overridden := func(line string) bool {
		return slices.ContainsFunc(all, func(e excuse) bool {
			if e.prevailing == "" || !e.matches(version, line) || !contradicts(references[e.prevailing], line) {
				return false
			}
			lost := func(other string) bool { return !now[other] && !wrong(e.prevailing, other) }
			return !slices.ContainsFunc(references[e.prevailing].resultsLike(line), lost)
		})
	}
	return slices.DeleteFunc(references[version].without(now), func(line string) bool {
		return wrong(version, line) || overridden(line)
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

// matching returns the lines of a release's references that a pattern matches.
func matching(t *testing.T, version string, pattern *regexp.Regexp) []string {
	return slices.DeleteFunc(readReferences(t, version).sorted(), func(line string) bool { return !pattern.MatchString(line) })
}

// TestExceptions_AreNarrow rejects stale and sweeping patterns.
func TestExceptions_AreNarrow(t *testing.T) {
	const excusedMax = 8 // lines of one reference
	for _, e := range readExceptions(t) {
		for _, pattern := range e.patterns {
			most := 0
			for _, version := range e.versions {
				most = max(most, len(matching(t, version, pattern)))
			}
			if most == 0 || most > excusedMax {
				t.Errorf("%s: %q matches %d lines, want 1 to %d", e.name, pattern, most, excusedMax)
			}
		}
	}
}

// TestContradictions_AreBetweenReleases rejects stale patterns.
func TestContradictions_AreBetweenReleases(t *testing.T) {
	for _, c := range readContradictions(t) {
		prevailing := readReferences(t, c.prevailing)
		contradicted := func(line string) bool { return contradicts(prevailing, line) }
		for _, pattern := range c.patterns {
			applies := func(version string) bool { return slices.ContainsFunc(matching(t, version, pattern), contradicted) }
			if !slices.ContainsFunc(c.versions, applies) {
				t.Errorf("%s: version %s contradicts no line that %q matches", c.name, c.prevailing, pattern)
			}
		}
	}
}

// contradicts reports whether a release has another result for the command of a line, another default, or a type that
// is not comparable. A name that a release lacks is not a contradiction: commands, flags, routes and metrics stay.
func contradicts(release lineSet, line string) bool {
	if release[line] {
		return false
	}
	if strings.Contains(line, arrow) {
		return len(release.resultsLike(strings.Replace(line, outputSuffix+arrow, arrow, 1))) > 0
	}
	return isDefault.MatchString(line) || strings.Contains(line, comparableSuffix)
}

var isDefault = regexp.MustCompile(`, default |^--\S+ is |^ETCD_\w+ sets `)

func TestContradictions_RequireThePrevailingResult(t *testing.T) {
	references := map[string]lineSet{"1": setOf([]string{"c => 1", "--flag"}), "2": setOf([]string{"c => 2"})}
	everything := []*regexp.Regexp{regexp.MustCompile("")}
	all := excuses{
		{versions: []string{"1"}, prevailing: "2", patterns: everything},
		{versions: []string{"2"}, prevailing: "1", patterns: everything},
	}
	for now, want := range map[string][]string{"c => 2": {"--flag"}, "c => 3": {"--flag", "c => 1"}} {
		if got := all.unexcused(references, "1", setOf([]string{now})); !slices.Equal(got, want) {
			t.Errorf("with %q: %q is not excused, want %q", now, got, want)
		}
	}
}
