package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	goTest   = regexp.MustCompile("go test ([^`#\n]*)")
	testFunc = regexp.MustCompile(`(?m)^func ((?:Test|Benchmark|Fuzz)\w*)`)
)

// TestCommands_NameExistingTests checks the arguments of each "go test" in the documents: that -run or -bench match a
// test in each package, and that the command has the build tag if such a test needs it.
func TestCommands_NameExistingTests(t *testing.T) {
	for _, document := range append(manualPages(t), "../../PUBLISHING.md", "../README.md", "../../CONTRIBUTING.md", "../../examples/README.md") {
		text, err := os.ReadFile(document)
		if err != nil {
			t.Fatal(err)
		}
		for _, command := range goTest.FindAllStringSubmatch(string(text), -1) {
			checkTestCommand(t, document, command[1])
		}
	}
}

func checkTestCommand(t *testing.T, document, arguments string) {
	t.Helper()
	var pattern string
	var dirs []string
	words := strings.Fields(strings.ReplaceAll(arguments, `\|`, "|"))
	for i, word := range words {
		switch {
		case (word == "-run" || word == "-bench") && i+1 < len(words):
			if next := strings.Trim(words[i+1], "'"); next != "^$" && next != "-" {
				pattern, _, _ = strings.Cut(next, "/") // the rest selects subtests
			}
		case strings.HasPrefix(word, "./") && !strings.HasSuffix(word, "..."):
			dirs = append(dirs, word)
		}
	}
	expression, err := regexp.Compile(pattern)
	if err != nil {
		t.Errorf("%s: go test %s: %v", document, arguments, err)
		return
	}
	for _, dir := range dirs {
		found, tagged := findTests(t, dir, expression)
		if !found {
			t.Errorf("%s: go test %s: no test matches in %s", document, arguments, dir)
		}
		if tagged && !strings.Contains(arguments, "-tags process") {
			t.Errorf("%s: go test %s: the tests in %s need -tags process", document, arguments, dir)
		}
	}
}

// findTests reports whether a directory of the module has a test whose name matches, and whether any such test is a
// process test.
func findTests(t *testing.T, dir string, name *regexp.Regexp) (found, tagged bool) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("../..", dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		text := read(t, file)
		for _, function := range testFunc.FindAllStringSubmatch(text, -1) {
			if name.MatchString(function[1]) {
				found = true
				tagged = tagged || strings.HasPrefix(text, "//go:build process")
			}
		}
	}
	return found, tagged
}
