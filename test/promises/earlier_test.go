//go:build process

package promises

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/internal/program"
)

var earlier = flag.String("earlier", "cb55ea2 80d01cb d013f3d bf7736a 80faf93 0b320a4 fd4b352 93d2708 c5150a4 1881f7d 8a61c0c 396267e f27ee17 57b1032",
	"the commits whose tests TestEarlier runs")

// TestEarlier runs the tests of earlier versions with unmodified clients against the server of this tree. It takes minutes
// for each commit.
//
// A difference is a broken promise, unless testdata/corrected.txt lists it: what earlier versions answered wrongly.
func TestEarlier(t *testing.T) {
	testenv.Campaign(t)
	corrected := readCorrected(t)
	for _, commit := range strings.Fields(*earlier) {
		t.Run(commit, func(t *testing.T) {
			dir := t.TempDir()
			source := filepath.Join(dir, "source.tar")
			command(t, "git", "-C", filepath.Join("..", ".."), "archive", "--output="+source, commit)
			command(t, "tar", "-xf", source, "-C", dir)

			// These tests take a server that they did not build for a real etcd, whose deviations from etcd they do not allow.
			helper := filepath.Join(dir, "test", "compat", "process", "process.go")
			text, err := os.ReadFile(helper)
			if err != nil {
				t.Fatal(err)
			}
			own := reference.ReplaceAll(text, []byte("func Reference() bool { return false }"))
			if err := os.WriteFile(helper, own, 0o600); err != nil || string(own) == string(text) {
				t.Fatalf("%s has no function Reference: %v", helper, err)
			}

			left := "none"
			for _, what := range corrected[commit] {
				if strings.HasPrefix(what, "Test") {
					left += "|^" + what + "$"
				}
			}
			test := exec.CommandContext(t.Context(), "go", "test", "-C", dir, "-count=1", "-vet=off", "-skip="+left, "./test/compat")
			test.Env = append(os.Environ(), process.Env+"="+process.Binary(t))
			program.UseGoOf(test, dir)
			out, err := test.CombinedOutput()
			found := differences(string(out))
			if err != nil && len(found) == 0 {
				t.Fatalf("%v\n%s", err, out)
			}
			found = slices.DeleteFunc(found, func(what string) bool { return slices.Contains(corrected[commit], what) })
			if len(found) > 0 {
				t.Errorf("the tests of %s find what testdata/corrected.txt does not list:\n%s\n\n%s", commit, strings.Join(found, "\n"), out)
			}
		})
	}
}

var (
	reference  = regexp.MustCompile(`(?m)^func Reference\(\) bool .*$`)
	failedTest = regexp.MustCompile(`^\s*--- FAIL: (\S+)`)
	scriptLine = regexp.MustCompile(`^\s+\w+_test\.go:\d+: (testdata/\S+\.script:\d+)`)
)

// differences returns the lines of scripts with other results, and the names of the other tests that failed.
func differences(output string) (found []string) {
	var failed string // the test that the next lines belong to, unless it has named a line
	for line := range strings.Lines(output) {
		if m := failedTest.FindStringSubmatch(line); m != nil {
			if failed != "" && !strings.HasPrefix(m[1], failed+"/") {
				found = append(found, failed)
			}
			failed = m[1]
		} else if m := scriptLine.FindStringSubmatch(line); m != nil {
			found, failed = append(found, m[1]), ""
		}
	}
	if failed != "" {
		found = append(found, failed)
	}
	return found
}

func TestEarlier_NamesWhatDiffers(t *testing.T) {
	const output = `--- FAIL: TestPages (0.05s)
    pages_test.go:78: another site: 200
--- FAIL: TestScripts (12.45s)
    --- FAIL: TestScripts/txn (0.76s)
        script_test.go:68: 
            testdata/txn.script:3:
              grpc KV/Txn
        script_test.go:70: testdata/txn.script:317: grpc
            -etcd +this server:
        script_test.go:70: testdata/txn.script:330: grpc
    --- FAIL: TestScripts/watch (0.76s)
        script_test.go:90: no answer
FAIL
`
	want := []string{"TestPages", "testdata/txn.script:317", "testdata/txn.script:330", "TestScripts/watch"}
	if got := differences(output); !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}

// readCorrected reads which differences from earlier versions correct a wrong result, by commit.
func readCorrected(t *testing.T) map[string][]string {
	t.Helper()
	text, err := os.ReadFile("testdata/corrected.txt")
	if err != nil {
		t.Fatal(err)
	}
	all := make(map[string][]string)
	for line := range strings.Lines(string(text)) {
		if commit, what, ok := strings.Cut(strings.TrimSpace(line), " "); ok && line[0] == ' ' {
			all[commit] = append(all[commit], what)
		}
	}
	return all
}

// TestCorrected checks that each difference from a release names its exception or contradiction.
func TestCorrected(t *testing.T) {
	excuses, reason := readExcuses(t), ""
	for _, line := range readLines(t, "testdata/corrected.txt") {
		if line[0] != ' ' {
			reason = line
			continue
		}
		commit := strings.Fields(line)[0]
		for _, r := range program.Releases {
			named := func(e excuse) bool {
				return strings.HasSuffix(reason, "("+e.name+")") && slices.Contains(e.versions, r.Version)
			}
			if strings.HasPrefix(r.Commit, commit) && !slices.ContainsFunc(excuses, named) {
				t.Errorf("%s differs from version %s without an exception: %s", strings.TrimSpace(line), r.Version, reason)
			}
		}
	}
}

func command(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
}
