//go:build process

package promises

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/program"
)

// TestReleases checks that each reference is what its release produces, and that each exception is a result that the
// release gets wrong. The releases never change, so the full tier repeats a check only if another input has changed.
func TestReleases(t *testing.T) {
	testenv.Full(t)
	recorded := setOf(readLines(t, digestFile))
	for _, r := range program.Releases {
		t.Run(r.Version, func(t *testing.T) {
			checks := slices.DeleteFunc(append(slices.Sorted(maps.Keys(probes)), "exceptions"), func(check string) bool {
				return !testenv.InCampaign() && recorded[digestLine(t, r, check)]
			})
			if len(checks) == 0 {
				t.Skip("no input has changed since the last recording")
			}
			s := subject{r.Version, program.Build(t, r.Commit), program.Source(t, r.Commit)}
			if *record {
				makeSamples(t, s)
			}
			concurrently(t, checks, func(t *testing.T, check string) {
				s := s
				if check == "go" {
					s.source = program.ForExportData(t, s.source)
				}
				if check == "exceptions" {
					runExceptions(t, s)
				} else if produced := setOf(probes[check](t, s)); !t.Failed() {
					wantUnedited(t, r.Version, check, produced)
				}
				if *record && !t.Failed() && runsWholeChecks() {
					saveDigest(t, digestLine(t, r, check))
				}
			})
		})
	}
}

// runsWholeChecks reports whether no flag excludes any script of a check that runs.
func runsWholeChecks() bool {
	run, skip := flag.Lookup("test.run").Value.String(), flag.Lookup("test.skip").Value.String()
	return *only == "" && skip == "" && strings.Count(run, "/") <= 2
}

// digestFile holds a digestLine for the last recording of each check.
const digestFile = "testdata/recorded.sha256"

// digestLine returns "VERSION/CHECK HASH". The hash covers the release's commit, and the check's code and data.
func digestLine(t *testing.T, r program.Release, check string) string {
	hash := sha256.New()
	fmt.Fprintln(hash, r.Commit)
	for _, pattern := range inputsOf(t, r.Version, check) {
		names, err := filepath.Glob(pattern)
		must(t, err)
		for _, name := range names {
			content, err := os.ReadFile(name)
			must(t, err)
			content = bytes.TrimPrefix(content, []byte("//go:build process\n\n")) // the tag changes no result
			fmt.Fprintf(hash, "%s %x\n", name, sha256.Sum256(content))
		}
	}
	return r.Version + "/" + check + " " + hex.EncodeToString(hash.Sum(nil))
}

// inputsOf returns patterns for the files that determine the result of a check.
func inputsOf(t *testing.T, version, check string) []string {
	inputs := []string{"reference_test.go", "scripts_test.go", check + "_test.go", referenceFile(version, check)}
	switch check {
	case "generated":
		inputs = append(inputs, "generator_test.go", "surroundings_test.go")
	case "scripts":
		inputs = append(inputs, "testdata/lib.sh", "testdata/scripts/all/*", "testdata/samples/common.sh", "testdata/samples/read*")
		for _, r := range program.Releases[:position(version)+1] {
			inputs = append(inputs, "testdata/scripts/"+r.Version+"/*", "testdata/samples/"+r.Version+"*")
		}
	case "exceptions":
		inputs = append(inputs, "testdata/lib.sh")
		for _, e := range readExceptions(t) {
			if slices.Contains(e.versions, version) {
				inputs = append(inputs, "testdata/"+e.name+".sh")
			}
		}
	}
	return inputs
}

var digestFileMu sync.Mutex

// saveDigest replaces the line of one check in digestFile.
func saveDigest(t *testing.T, line string) {
	digestFileMu.Lock()
	defer digestFileMu.Unlock()
	check, _, _ := strings.Cut(line, " ")
	others := slices.DeleteFunc(readLines(t, digestFile), func(old string) bool { return strings.HasPrefix(old, check+" ") })
	lines := setOf(append(others, line)).sorted()
	must(t, os.WriteFile(digestFile, []byte(strings.Join(lines, "\n")+"\n"), 0o644))
}
