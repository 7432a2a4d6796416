//go:build process

package promises

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/program"
)

var against = flag.String("against", program.Last().Version, "the release with which TestFunctions compares")

// TestFunctions gives the same generated inputs to the last release and to this source. It reduces each input with different
// results to the items that matter, and fails unless testdata/differences.txt lists that case.
func TestFunctions(t *testing.T) {
	testenv.Full(t)
	source := program.Source(t, program.CommitOf(*against))
	c := comparison{startEvaluator(t, source), startEvaluator(t, "../..")}
	listed, unlisted := readDifferences(t), lineSet{}
	for function, generate := range inputGenerators(t, source) {
		random, inputs, accepted := rand.New(rand.NewPCG(1, 0)), testenv.ByTier(0, 2000, 50_000), 0
		for range inputs {
			items := generate(picker{random})
			change, wasAccepted := c.compare(function, items)
			if wasAccepted {
				accepted++
			}
			if change == "" {
				continue
			}
			if line := c.reduce(function, items); !listed.use(line) {
				unlisted[line] = true
			}
		}
		if accepted < inputs/5 {
			t.Errorf("%s: the release accepts only %d of %d inputs, so the comparison shows little", function, accepted, inputs)
		}
	}
	for _, line := range unlisted.sorted() {
		t.Errorf("differs from version %s: %s", *against, line)
	}
	for _, d := range listed {
		if !d.used {
			t.Errorf("differences.txt: no input shows %q", d.pattern)
		}
	}
}

// An evaluator returns the named parts of a function's result in one version, or nil for a rejection.
type evaluator func(function string, items []string) map[string]string

func startEvaluator(t *testing.T, source string) evaluator {
	cmd := exec.CommandContext(t.Context(), program.BuildWithin(t, source, "testdata/functions/main.go"))
	cmd.Dir, cmd.Stderr = t.TempDir(), os.Stderr
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the context kills it
	requests, results := json.NewEncoder(stdin), json.NewDecoder(stdout)
	return func(function string, items []string) (result map[string]string) {
		must(t, requests.Encode(append([]string{function}, items...)))
		if err := results.Decode(&result); err != nil {
			t.Fatalf("%s %q in %s: %v", function, items, source, err)
		}
		return result
	}
}

type comparison struct{ release, current evaluator }

const nowAccepted = "was rejected, is accepted"

// compare describes how a result has changed, if it has. New parts of a result, such as new settings, are free.
func (c comparison) compare(function string, items []string) (change string, wasAccepted bool) {
	was, is := c.release(function, items), c.current(function, items)
	switch {
	case was == nil && is != nil:
		return nowAccepted, false
	case was != nil && is == nil:
		return "was accepted, is rejected", true
	}
	var changes []string
	for _, part := range slices.Sorted(maps.Keys(was)) {
		if was[part] != is[part] {
			changes = append(changes, fmt.Sprintf("%s was %s, is %s", part, was[part], is[part]))
		}
	}
	return strings.Join(changes, "; "), was != nil
}

// reduce removes items for as long as the results differ, and describes the remaining case.
func (c comparison) reduce(function string, items []string) string {
	for i := range items {
		fewer := slices.Delete(slices.Clone(items), i, i+1)
		if change, _ := c.compare(function, fewer); change != "" {
			return c.reduce(function, fewer)
		}
	}
	change, _ := c.compare(function, items)
	return fmt.Sprintf("%s %q%s%s", function, items, arrow, change)
}

// A difference is a pattern of testdata/differences.txt.
type difference struct {
	pattern    *regexp.Regexp
	isAddition bool
	used       bool
}

type listedDifferences []*difference

// use reports whether a case is listed.
func (all listedDifferences) use(line string) (found bool) {
	for _, d := range all {
		if d.pattern.MatchString(line) && (!d.isAddition || strings.HasSuffix(line, nowAccepted)) {
			d.used, found = true, true
		}
	}
	return found
}

func readDifferences(t *testing.T) (all listedDifferences) {
	var kind string
	for _, line := range readLines(t, "testdata/differences.txt") {
		if strings.HasPrefix(line, "#") {
			continue
		}
		if pattern, ok := strings.CutPrefix(line, "  "); ok {
			all = append(all, &difference{pattern: regexp.MustCompile(pattern), isAddition: kind == "addition"})
		} else {
			kind, _, _ = strings.Cut(line, ": ")
		}
		if kind != "addition" && kind != "correction" {
			t.Fatalf(`differences.txt: want "addition: reason" or "correction: reason", got %q`, line)
		}
	}
	return all
}
