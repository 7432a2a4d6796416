//go:build process

package promises

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/program"
)

// An upgradeNote tells the users of one release to change something. It is a line under a heading "From VERSION".
type upgradeNote struct {
	version   string
	situation string // the first cell of a row, or the whole of any other line
}

var linkTarget = regexp.MustCompile(`\]\([^)]*\)`)

// newUpgradeNote omits the targets of links, so that a note stays the same when a page of the manual moves.
func newUpgradeNote(version, situation string) upgradeNote {
	return upgradeNote{version, linkTarget.ReplaceAllString(situation, "]")}
}

var versionNumber = regexp.MustCompile(`\d+\.\d+\.\d+`)

// upgradeNotes returns a note for each version that the heading of a line names. "any version" stands for the last release.
func upgradeNotes(changelog []string) (notes []upgradeNote) {
	var versions []string
	for _, line := range changelog {
		switch {
		case strings.HasPrefix(line, "### From "):
			if versions = versionNumber.FindAllString(line, -1); versions == nil {
				versions = []string{program.Last().Version}
			}
		case strings.HasPrefix(line, "## "):
			versions = nil
		case line != "| if you | do this |" && line != "|---|---|":
			situation, _, _ := strings.Cut(strings.TrimPrefix(line, "| "), " | ")
			for _, version := range versions {
				notes = append(notes, newUpgradeNote(version, situation))
			}
		}
	}
	return notes
}

// notesOf returns the notes in the changelog of a source tree, and in its archive.
func notesOf(t *testing.T, source string) (notes []upgradeNote) {
	files, err := filepath.Glob(filepath.Join(source, "CHANGELOG*.md"))
	must(t, err)
	for _, file := range files {
		notes = append(notes, upgradeNotes(readLines(t, file))...)
	}
	return notes
}

var decisionLine = regexp.MustCompile(`^([\d. ]+) \| (.+) \| \S`)

// decidedNotes returns the notes that testdata/decided.txt permits.
func decidedNotes(t *testing.T) (notes []upgradeNote) {
	for _, line := range readLines(t, "testdata/decided.txt") {
		if strings.HasPrefix(line, "#") {
			continue
		}
		m := decisionLine.FindStringSubmatch(line)
		if m == nil {
			t.Fatalf("decided.txt: want VERSION... | situation | reason, got %q", line)
		}
		for _, version := range strings.Fields(m[1]) {
			notes = append(notes, newUpgradeNote(version, m[2]))
		}
	}
	return notes
}

func TestChangelog_AnnouncesEachDecidedChange(t *testing.T) {
	notes := notesOf(t, "../..")
	for _, note := range decidedNotes(t) {
		if !slices.Contains(notes, note) {
			t.Errorf("the changelog has no row for users of %s who %s", note.version, note.situation)
		}
	}
}

// TestChangelog_ExcusesNoBreak requires an exception or a decision for each note that the last release did not have.
// TestReleases shows that the exception's releases give a wrong result.
func TestChangelog_ExcusesNoBreak(t *testing.T) {
	testenv.Full(t)
	permitted := append(notesOf(t, program.Source(t, program.Last().Commit)), decidedNotes(t)...)
	for _, e := range readExceptions(t) {
		for _, line := range readLines(t, filepath.Join("testdata", e.name+".sh")) {
			if situation, ok := strings.CutPrefix(line, "# if you: "); ok {
				for _, version := range e.versions {
					permitted = append(permitted, newUpgradeNote(version, situation))
				}
				break // a script shows one situation
			}
		}
	}
	notes := notesOf(t, "../..")
	if len(notes) == 0 {
		t.Error(`the changelog has no headings "### From VERSION"`)
	}
	for _, note := range notes {
		if !slices.Contains(permitted, note) {
			t.Errorf("the changelog announces a break. Avoid it, or add a decision or an exception (see doc.go):\n"+
				"# wrong in: %s\n# if you: %s", note.version, note.situation)
		}
	}
}

func TestUpgradeNotes_FindsEachLineForEachVersion(t *testing.T) {
	got := upgradeNotes([]string{
		"- a feature", "### From 0.1.0 or 0.2.0", "| if you | do this |", "|---|---|", "| use a | Use b |",
		"### From any version", "Stop using c.", "## Data formats", "| d | e |",
	})
	if want := "[{0.1.0 use a} {0.2.0 use a} {" + program.Last().Version + " Stop using c.}]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
