package docs

import (
	"regexp"
	"slices"
	"strings"
)

// A helpSection is a titled list of commands, flags or exit codes in a help text.
type helpSection struct {
	title   string
	entries []helpEntry
}

type helpEntry struct{ name, text string }

var (
	helpTitle = regexp.MustCompile(`^(\S.*):$`)
	helpLine  = regexp.MustCompile(`^  (\S+) +(.*)$`)
)

// helpSections returns the sections of a help text that have entries, except for those that every command has.
func helpSections(text string) (all []helpSection) {
	for line := range strings.SplitSeq(text, "\n") {
		if m := helpTitle.FindStringSubmatch(line); m != nil {
			all = append(all, helpSection{title: m[1]})
		} else if m := helpLine.FindStringSubmatch(line); m != nil && len(all) > 0 {
			last := &all[len(all)-1]
			last.entries = append(last.entries, helpEntry{m[1], m[2]})
		}
	}
	return slices.DeleteFunc(all, func(s helpSection) bool {
		return len(s.entries) == 0 || slices.Contains([]string{"Usage", "Examples", "Flags"}, s.title)
	})
}
