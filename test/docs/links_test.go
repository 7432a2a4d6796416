package docs

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

var (
	link    = regexp.MustCompile(`\]\(([^)\s]+)\)|(?:src|srcset|href)="([^"\s]+)"`)
	heading = regexp.MustCompile(`(?m)^#+ (.*)$`)
	code    = regexp.MustCompile("(?ms)^```.*?^```$|`[^`\n]*`")
	dropped = regexp.MustCompile(`[^\p{L}\p{N} _-]`)
)

// anchors returns the headings of a document, as links name them.
func anchors(text string) map[string]bool {
	all := map[string]bool{}
	for _, m := range heading.FindAllStringSubmatch(text, -1) {
		title := dropped.ReplaceAllString(strings.ToLower(m[1]), "")
		all[strings.ReplaceAll(title, " ", "-")] = true
	}
	return all
}

// TestLinks follows the links between all documents, to files and to headings. Package tools/release checks those of
// the installed documents.
func TestLinks(t *testing.T) {
	source := os.DirFS("../..")
	headings := map[string]map[string]bool{} // of each document
	texts := map[string]string{}
	err := fs.WalkDir(source, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (name == "bin" || name == "dist" || name == ".git" || entry.Name() == "node_modules") {
			return fs.SkipDir
		}
		if path.Ext(name) != ".md" || entry.IsDir() {
			return nil
		}
		text, err := fs.ReadFile(source, name)
		texts[name], headings[name] = string(text), anchors(string(text))
		return err
	})
	if err != nil || len(texts) < 20 {
		t.Fatalf("found %d documents, %v", len(texts), err)
	}
	for document, text := range texts {
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(text, ""), -1) {
			target := m[1] + m[2]
			if strings.Contains(target, ":") {
				continue // elsewhere
			}
			file, anchor, _ := strings.Cut(target, "#")
			if file = path.Join(path.Dir(document), file); target[0] == '#' {
				file = document
			}
			if _, err := fs.Stat(source, file); err != nil {
				t.Errorf("%s links to %s, which does not exist", document, target)
			} else if anchor != "" && headings[file] != nil && !headings[file][anchor] {
				t.Errorf("%s links to %s, which has no such heading", document, target)
			}
		}
	}
}
