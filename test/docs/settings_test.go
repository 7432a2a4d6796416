package docs

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

var update = flag.Bool("update", false, "write the generated parts of the documents")

// TestSettings compares docs/reference/settings.md with the table in package config, in the groups of the server's help.
func TestSettings(t *testing.T) {
	flags := map[string]config.Flag{}
	for _, f := range config.Flags() {
		flags[f.Name] = f
	}
	var usage strings.Builder
	if err := config.Usage(&usage, "kvorum server"); err != nil {
		t.Fatal(err)
	}
	var rows strings.Builder
	var inert []string
	for _, group := range helpSections(usage.String()) {
		var names []string
		for _, entry := range group.entries {
			f := flags[strings.TrimPrefix(entry.name, "--")]
			delete(flags, f.Name)
			if strings.HasPrefix(f.Help, "Has no effect") {
				inert = append(inert, f.Name)
			} else {
				names = append(names, f.Name)
			}
		}
		rows.WriteString(indexRow(group.title, names))
	}
	delete(flags, "config-file") // described above the table
	if len(flags) > 0 {
		t.Errorf("settings in no group of the help: %v", slices.Sorted(maps.Keys(flags)))
	}
	checkGenerated(t, "../../docs/reference/settings.md", "settings", table(rows.String(), "subject", "settings"))
	checkGenerated(t, "../../docs/reference/settings.md", "without effect", "- `"+strings.Join(inert, "`\n- `")+"`\n")
}

// TestSettings_Deprecated does the same for the flags that etcd has renamed or removed, which only the schema lists.
func TestSettings_Deprecated(t *testing.T) {
	text, err := config.Schema()
	if err != nil {
		t.Fatal(err)
	}
	var schema struct {
		Properties map[string]struct {
			Description string
			Deprecated  bool
		}
	}
	if err := json.Unmarshal(text, &schema); err != nil {
		t.Fatal(err)
	}
	var aliases, removed strings.Builder
	byReason := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(schema.Properties)) {
		p := schema.Properties[name]
		if !p.Deprecated {
			continue
		}
		reason := strings.TrimSuffix(strings.TrimPrefix(p.Description, "Removed: "), ".")
		switch current, isAlias := strings.CutPrefix(reason, "replaced by "); {
		case !isAlias:
			byReason[reason] = append(byReason[reason], quoted(name))
		case name != "experimental-"+current: // the page states that rule
			fmt.Fprintf(&aliases, "| `%s` | `%s` |\n", name, current)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		fmt.Fprintf(&removed, "| %s | %s |\n", strings.Join(byReason[reason], ", "), cell(reason))
	}
	checkGenerated(t, "../../docs/reference/settings.md", "aliases", table(aliases.String(), "alias", "sets"))
	checkGenerated(t, "../../docs/reference/settings.md", "removed", table(removed.String(), "flags", "note"))
}

// TestErrors compares the errors in docs/reference/errors.md with those that clients can receive.
func TestErrors(t *testing.T) {
	names := map[fault.Code]string{
		fault.Canceled: "Canceled", fault.Unknown: "Unknown", fault.InvalidArgument: "InvalidArgument", fault.DeadlineExceeded: "DeadlineExceeded",
		fault.NotFound: "NotFound", fault.PermissionDenied: "PermissionDenied", fault.ResourceExhausted: "ResourceExhausted",
		fault.FailedPrecondition: "FailedPrecondition", fault.OutOfRange: "OutOfRange", fault.Unimplemented: "Unimplemented",
		fault.Unavailable: "Unavailable", fault.DataLoss: "DataLoss", fault.Unauthenticated: "Unauthenticated",
	}
	texts := map[fault.Code][]string{}
	for _, f := range fault.All {
		texts[f.Code] = append(texts[f.Code], "`"+cell(f.Text)+"`")
	}
	var table strings.Builder
	table.WriteString("| code | | texts |\n|---:|---|---|\n")
	for _, code := range slices.Sorted(maps.Keys(texts)) {
		fmt.Fprintf(&table, "| %d | %s | %s |\n", code, cmp.Or(names[code], "?"), strings.Join(texts[code], "<br>"))
	}
	checkGenerated(t, "../../docs/reference/errors.md", "errors", table.String())
}

// cell returns text for a cell of a Markdown table.
func cell(text string) string {
	return strings.NewReplacer("|", `\|`, "\n", " ", "<", "&lt;").Replace(text)
}

// quoted returns text as code, or nothing if it is empty.
func quoted(text string) string {
	if text == "" {
		return ""
	}
	return "`" + text + "`"
}

// table returns a Markdown table with the given rows and column titles.
func table(rows string, columns ...string) string {
	return "| " + strings.Join(columns, " | ") + " |\n" + strings.Repeat("|---", len(columns)) + "|\n" + rows
}

// indexRow returns a row of a table that lists names by their group.
func indexRow(group string, names []string) string {
	return "| " + group + " | `" + strings.Join(names, "`, `") + "` |\n"
}

// checkGenerated compares the part of a document between two comments with what it should
// contain. With -update, it writes the part.
func checkGenerated(t *testing.T, path, name, want string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	begin, end := "<!-- generated: "+name+" -->\n", "<!-- end -->"
	before, rest, found := strings.Cut(string(text), begin)
	got, after, ended := strings.Cut(rest, end)
	if !found || !ended {
		t.Fatalf("%s has no part %q", path, name)
	}
	if got == want {
		return
	}
	if !*update {
		t.Errorf("%s: %s are not current: run go test -tags process ./test/docs -run %s -update", path, name, t.Name())
		return
	}
	if err := os.WriteFile(path, []byte(before+begin+want+end+after), 0o644); err != nil {
		t.Fatal(err)
	}
}
