package docs

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

// labeledRule finds the statement of a rule, such as "W2: a batch is returned whole", in a comment or a table.
var labeledRule = regexp.MustCompile(`(?m)^(?://\s+([A-Z]{1,2})\d+: |\| ([A-Z]{1,2})\d+(?::| \|) )`)

// TestLabels_HaveOneOwner checks that the rules with one prefix are all stated in one folder, so that a search for a
// label finds one rule. Packages may repeat the invariants of ARCHITECTURE.md.
func TestLabels_HaveOneOwner(t *testing.T) {
	source := os.DirFS("../..")
	owners := map[string]string{} // the first file with each prefix
	err := fs.WalkDir(source, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (name == "bin" || name == "dist" || name == ".git" || entry.Name() == "node_modules") {
			return fs.SkipDir
		}
		isSource := path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go")
		if !isSource && (path.Ext(name) != ".md" || name == "STYLE.md") { // its rules are examples
			return nil
		}
		text, err := fs.ReadFile(source, name)
		for _, m := range labeledRule.FindAllStringSubmatch(string(text), -1) {
			switch prefix := m[1] + m[2]; {
			case prefix == "I":
			case owners[prefix] == "":
				owners[prefix] = name
			case path.Dir(owners[prefix]) != path.Dir(name):
				t.Errorf("%s and %s both label rules with %s: choose an unused prefix", owners[prefix], name, prefix)
			}
		}
		return err
	})
	if err != nil || len(owners) < 30 || owners["G"] != "docs/reliability.md" {
		t.Errorf("found the prefixes %v, %v", owners, err)
	}
}
