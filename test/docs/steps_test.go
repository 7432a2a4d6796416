package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A step is something that a document tells the reader to do: run a command, or save a file.
type step struct {
	command   string
	host      string // who runs it: m1 in a block "sh m1" or after the prompt "m1# "; empty if there is no name
	prints    string // the documented output; in an sh block, the last command has that of the whole block
	inline    bool   // the command is quoted in prose or in a table
	continues bool   // the previous step is in the same sh block

	file, content string
}

var (
	blockOrSpan = regexp.MustCompile("(?ms)^```([\\w ]*)\n(.*?)^```$|`([^`]+)`")
	prompt      = regexp.MustCompile(`^(\w*)[$#] `)
	comment     = regexp.MustCompile(`(?m)\s+# .*$`)
)

func read(t *testing.T, document string) string {
	t.Helper()
	text, err := os.ReadFile(document)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// manualPages returns the paths of the manual's index, glossary and pages.
func manualPages(t *testing.T) []string {
	t.Helper()
	all := []string{"../../docs/README.md", "../../docs/glossary.md"}
	for _, part := range []string{"guides", "reference", "etcd"} {
		pages, err := filepath.Glob("../../docs/" + part + "/*.md")
		if err != nil || len(pages) == 0 {
			t.Fatalf("found no pages in docs/%s: %v", part, err)
		}
		all = append(all, pages...)
	}
	return all
}

// steps returns the steps of a document in their order. Commands are in blocks of the languages console, sh and crontab,
// or are quoted and begin with kvorum or curl. A text block right after an sh block is its output. Any other block is a file
// if the text before it ends with "`NAME`:".
func steps(text string) (all []step) {
	span, spanEnd, scriptEnd := "", 0, 0
	for _, m := range blockOrSpan.FindAllStringSubmatchIndex(text, -1) {
		if m[6] >= 0 {
			span, spanEnd = oneLine(text[m[6]:m[7]]), m[1]
			if strings.HasPrefix(span, "kvorum ") || strings.HasPrefix(span, "curl ") {
				all = append(all, step{command: span, inline: true})
			}
			continue
		}
		language, host, _ := strings.Cut(text[m[2]:m[3]], " ")
		switch body := text[m[4]:m[5]]; {
		case language == "sh":
			for i, s := range blockSteps(language, body) {
				s.host, s.continues = host, i > 0
				all = append(all, s)
			}
			scriptEnd = m[1]
		case language == "console" || language == "crontab":
			all = append(all, blockSteps(language, body)...)
		case language == "text" && scriptEnd > 0 && text[scriptEnd:m[0]] == "\n\n":
			all[len(all)-1].prints = body
		case text[spanEnd:m[0]] == ":\n\n":
			all = append(all, step{file: span, content: body})
		}
	}
	return all
}

// blockSteps returns the commands of a block, each with the lines that continue it.
func blockSteps(language, body string) (all []step) {
	for line := range strings.Lines(strings.ReplaceAll(body, "\\\n", " ")) {
		var s step
		line = strings.TrimSpace(line)
		switch language {
		case "console":
			typed := prompt.FindStringSubmatch(line)
			if typed == nil {
				if len(all) > 0 {
					all[len(all)-1].prints += line + "\n"
				}
				continue
			}
			s.host, line = typed[1], strings.TrimPrefix(line, typed[0])
		case "crontab":
			line = strings.Join(strings.Fields(line)[5:], " ")
		}
		s.command = strings.TrimPrefix(comment.ReplaceAllString(line, ""), "./")
		if s.command != "" && !strings.HasPrefix(s.command, "#") {
			all = append(all, s)
		}
	}
	return all
}

// commands returns the commands in the blocks of a document.
func commands(text string) (all []string) {
	for _, s := range steps(text) {
		if s.command != "" && !s.inline {
			all = append(all, s.command)
		}
	}
	return all
}

// cutSection returns the section of a document that has a second-level title, and the document without it.
func cutSection(t *testing.T, text, title string) (section, rest string) {
	t.Helper()
	before, after, found := strings.Cut(text, "\n## "+title+"\n")
	if !found {
		t.Fatalf("there is no section %q", title)
	}
	section, after, _ = strings.Cut(after, "\n## ")
	return section, before + "\n## " + after
}

// oneLine replaces each run of white space with one space.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }
