//go:build process

package promises

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/program"
)

// followerFile is the Go program that writes and reads the samples of the kind "caches".
const followerFile = "testdata/samples/followers/main.go"

// TestSamples opens each archive VERSION-KIND.tar.gz in testdata/samples with the script read-KIND.sh. The script must observe
// what it did with that version, which is in VERSION-KIND.txt.
func TestSamples(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := current(t)
	follower := program.BuildWithin(t, s.source, followerFile)
	concurrently(t, namesIn(t, "samples", ".tar.gz"), func(t *testing.T, sample string) {
		want := readLines(t, filepath.Join("testdata", "samples", sample+".txt"))
		got := runSampleScript(t, s, "read", sample, follower)
		compare(t, sample, strings.Join(want, "\n"), strings.Join(got, "\n"))
	})
}

// runSampleScript runs the script that makes or reads a sample, and returns its sorted observations.
func runSampleScript(t *testing.T, s subject, verb, sample, follower string) []string {
	version, kind, _ := strings.Cut(sample, "-")
	switch kind {
	case "caches":
		need(t, "python3", "node", "javac")
	case "machine":
		need(t, "python3")
	}
	lines := script{
		name:     "samples/" + verb + "-" + kind,
		env:      []string{"SAMPLE=" + sample, "VERSION=" + version},
		programs: map[string]string{"follower": follower},
	}.run(t, s)
	slices.Sort(lines)
	return lines
}

var record = flag.String("record", "", "let TestRecord store the samples of this commit, or of the last release if this is its version")

// TestRecord adds the samples of one version to testdata. It never replaces a sample, because users keep such data.
func TestRecord(t *testing.T) {
	commit := *record
	switch *record {
	case "":
		t.Skip("needs -record")
	case program.Last().Version:
		commit = program.Last().Commit
	}
	s := subjectAt(t, commit)
	unlessStored := func(name, file string, store func(t *testing.T)) {
		if _, err := os.Stat(file); err != nil {
			t.Run(name, store)
		}
	}
	for name, killed := range map[string]bool{*record: false, *record + "-killed": true} {
		stored := filepath.Join("testdata", "data", name)
		unlessStored(name, stored+".txt", func(t *testing.T) { makeData(t, stored, s.program, killed) })
	}

	follower := program.BuildWithin(t, s.source, followerFile)
	for _, name := range namesIn(t, "samples", ".sh") {
		kind, ok := strings.CutPrefix(name, "make-")
		if !ok {
			continue
		}
		sample := *record + "-" + kind
		expected := filepath.Join("testdata", "samples", sample+".txt")
		unlessStored(kind, expected, func(t *testing.T) {
			runSampleScript(t, s, "make", sample, follower)
			observed := runSampleScript(t, s, "read", sample, follower)
			must(t, os.WriteFile(expected, []byte(strings.Join(observed, "\n")+"\n"), 0o644))
		})
	}
}
