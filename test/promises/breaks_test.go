//go:build process

package promises

import (
	"regexp"
	"slices"
	"testing"
)

// TestGenerated_FindsKnownBreaks checks that the scenarios are varied enough to show how version 0.4.0 broke scripts
// for its predecessors.
func TestGenerated_FindsKnownBreaks(t *testing.T) {
	later := readReference(t, "0.4.0", "generated")
	var lost []string
	for _, version := range []string{"0.1.0", "0.2.0"} {
		lost = append(lost, readReference(t, version, "generated").without(later)...)
	}
	wantBreaks(t, lost, map[string]string{
		"apply skips a key with a TTL":          `kvorum apply .* => exit code 0, keys \[-\S+ \(TTL\) \+`,
		"--prune skips a key with a TTL":        `--prune.* => exit code 0, keys \[.*-\S+ \(TTL\)`,
		"mv leaves a key with a TTL":            `kvorum mv .* => exit code 0, keys \[.*-/c/\S+ \(TTL\)`,
		"restore-prefix skips a key with a TTL": `restore-prefix .* => exit code 0, keys \[.*-\S+ \(TTL\)`,
		"{} overwrites a key":                   `kvorum apply .*: \{\}.* => exit code 0`,
		"numbers in templates":                  `\| json\)\.n.* => exit code 0`,
		"keyOr with a leading slash":            `keyOr \\"/.* => exit code 0`,
		"an export of all keys under a lock":    `^kvorum lock .* export / --format env.* => exit code 0`,
		"another file beside each backup":       `backup now .* => exit code 0`,
		"an export to a name with an extension": `export \S+ out\.(toml|properties).* => exit code 0`,
		"a repeated restore":                    `^for run .* snapshot restore s.db \|\|.* => exit code 0`,
	})
}

// TestGenerated_FindsBreaksInOtherSurroundings does the same for version 0.5.0.
func TestGenerated_FindsBreaksInOtherSurroundings(t *testing.T) {
	lost := readReference(t, "0.4.0", "generated").without(readReference(t, "0.5.0", "generated"))
	wantBreaks(t, lost, map[string]string{
		"a script stops at a question": `kvorum (del|rm) .*, under sudo => exit code 0`,
		"sync empties a working file":  `kvorum sync /c/ .*--template .*, again with a replaced store => exit code 7, keys \[\], files \[\]`,
	})
}

func wantBreaks(t *testing.T, lost []string, patterns map[string]string) {
	t.Helper()
	for what, pattern := range patterns {
		if !slices.ContainsFunc(lost, regexp.MustCompile(pattern).MatchString) {
			t.Errorf("no scenario shows: %s", what)
		}
	}
}
