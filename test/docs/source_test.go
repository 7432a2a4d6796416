package docs

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// sourceFiles returns the names of the files with some extensions, relative to the repository and without tests.
func sourceFiles(t *testing.T, extensions ...string) (names []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS("../.."), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (name == "bin" || name == "dist" || name == ".git" || entry.Name() == "node_modules") {
			return fs.SkipDir
		}
		if !entry.IsDir() && slices.Contains(extensions, path.Ext(name)) && !strings.HasSuffix(name, "_test.go") {
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

var manualPage = regexp.MustCompile(`\bdocs/[\w/-]+\.md\b(#[\w-]+)?`)

// TestPages_ThatProgramsNameExist checks the pages and sections that messages, comments, alerts and manifests refer to.
func TestPages_ThatProgramsNameExist(t *testing.T) {
	found := 0
	for _, name := range sourceFiles(t, ".go", ".yaml", ".json", ".jsx", ".service") {
		for _, address := range manualPage.FindAllString(read(t, "../../"+name), -1) {
			found++
			page, anchor, _ := strings.Cut(address, "#")
			if text, err := os.ReadFile("../../" + page); err != nil || (anchor != "" && !anchors(string(text))[anchor]) {
				t.Errorf("%s names %s, which does not exist", name, address)
			}
		}
	}
	if found < 30 {
		t.Errorf("found only %d references", found)
	}
}

// labeledRule finds the statement of a rule, such as "W2: a batch is returned whole", in a comment or a table.
var labeledRule = regexp.MustCompile(`(?m)^(?://\s+([A-Z]{1,2})\d+: |\| ([A-Z]{1,2})\d+(?::| \|) )`)

// TestLabels_HaveOneOwner checks that the rules with one prefix are all stated in one folder, so that a search for a
// label finds one rule. Packages may repeat the invariants of ARCHITECTURE.md.
func TestLabels_HaveOneOwner(t *testing.T) {
	owners := map[string]string{} // the first file with each prefix
	for _, name := range sourceFiles(t, ".go", ".md") {
		for _, m := range labeledRule.FindAllStringSubmatch(read(t, "../../"+name), -1) {
			switch prefix := m[1] + m[2]; {
			case prefix == "I", name == "STYLE.md": // its rules are examples
			case owners[prefix] == "":
				owners[prefix] = name
			case path.Dir(owners[prefix]) != path.Dir(name):
				t.Errorf("%s and %s both label rules with %s: choose an unused prefix", owners[prefix], name, prefix)
			}
		}
	}
	if len(owners) < 30 || owners["G"] != "docs/guides/reliability.md" {
		t.Errorf("found only the prefixes %v", owners)
	}
}
