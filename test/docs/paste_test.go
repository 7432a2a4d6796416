//go:build process

package docs

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// inBackground reports whether the shell continues while a command runs.
func (s step) inBackground() bool {
	return strings.HasSuffix(s.command, " &") || strings.HasSuffix(s.command, " &)")
}

// joinable reports whether a command can share its shell with others. reader.follow treats the remaining ones specially.
func (s step) joinable() bool {
	return !s.inBackground() && !strings.HasPrefix(s.command, "go ") && !strings.HasPrefix(s.command, "export ")
}

// pasted joins the commands that print one documented output, which a reader pastes at once. It rejects a block in which a
// command would race with one in the background.
func pasted(all []step) (joined []step, _ error) {
	for i, s := range all {
		if s.continues && all[i-1].inBackground() && !s.inBackground() {
			return nil, fmt.Errorf("%q does not wait for %q: give it a block of its own", s.command, all[i-1].command)
		}
		for s.prints != "" && s.continues && s.joinable() && joined[len(joined)-1].joinable() {
			previous := joined[len(joined)-1]
			joined = joined[:len(joined)-1]
			s.command, s.continues = previous.command+" &&\n"+s.command, previous.continues
		}
		joined = append(joined, s)
	}
	return joined, nil
}

// A guide shows the output of one run. These parts of it differ in another.
var (
	varyingText = regexp.MustCompile(strings.Join([]string{
		`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d`,
		`\b[0-9a-f]{16}\b`, // the ID of a lease
		`\S+ \(PID \d+\)`,
		`(revision |\.yaml is |--at |--until |"revision":|"token":|"fence":"\w+:|"waited_ms":)\d+`,
	}, "|"))
	varyingColumns = []string{"TARGET", "REVISION", "TIME", "AUTHOR", "USER", "AGE", "FOR", "OLDEST", "TAKEN", "TOKEN"}

	tableHeader = regexp.MustCompile(`^[A-Za-z]+(  +[A-Za-z]+){2,}$`)
	columnGap   = regexp.MustCompile(`  +`)
)

// outputPattern returns an expression for the outputs that contain a documented one, after oneLine. In that, "…" stands for
// any text.
func outputPattern(documented string) *regexp.Regexp {
	var header, words []string
	for line := range strings.Lines(documented) {
		line = strings.TrimSpace(line)
		cells := columnGap.Split(line, -1)
		switch {
		case tableHeader.MatchString(line):
			header = columnGap.Split(strings.ToUpper(line), -1)
		case len(cells) == len(header):
			for i, name := range header {
				// A machine that has failed may already report the previous release again.
				if slices.Contains(varyingColumns, name) || name == "RELEASE" && slices.Contains(header, "OUTCOME") {
					cells[i] = "…"
				}
			}
		}
		words = append(words, cells...)
	}
	text := varyingText.ReplaceAllString(oneLine(strings.Join(words, " ")), "$1…")
	return regexp.MustCompile(`(^| )` + strings.ReplaceAll(regexp.QuoteMeta(text), "…", ".*") + `( |$)`)
}

func TestPasted_JoinsBlocksAndRejectsRaces(t *testing.T) {
	got, err := pasted(steps("```sh app\na\nb # c\n```\n\n```text\nout\n```\n\n```sh\nd\ne &\nf &\n```\n"))
	want := []step{
		{command: "a &&\nb", host: "app", prints: "out\n"},
		{command: "d"}, {command: "e &", continues: true}, {command: "f &", continues: true},
	}
	if diff := cmp.Diff(want, got, cmp.AllowUnexported(step{})); err != nil || diff != "" {
		t.Error(err, diff)
	}
	for _, racing := range []string{"a &\nb\n", "(a &)\nb\n"} {
		if _, err := pasted(steps("```sh\n" + racing + "```\n")); err == nil {
			t.Errorf("%q is accepted", racing)
		}
	}
}

func TestOutputPattern_IgnoresOnlyWhatVaries(t *testing.T) {
	pattern := outputPattern("MACHINE  TARGET  STATUS\nweb1     /a      current\nRelease 2 changed 1 key at revision 7.\n")
	for output, want := range map[string]bool{
		"MACHINE TARGET STATUS web1 /tmp/b current Release 2 changed 1 key at revision 18.": true,
		"MACHINE TARGET STATUS web2 /a current Release 2 changed 1 key at revision 7.":      false,
		"MACHINE TARGET STATUS web1 /a failed Release 2 changed 1 key at revision 7.":       false,
		"MACHINE TARGET STATUS web1 /a current Release 3 changed 1 key at revision 7.":      false,
	} {
		if pattern.MatchString(output) != want {
			t.Errorf("%s: the match is not %t", output, want)
		}
	}
}
