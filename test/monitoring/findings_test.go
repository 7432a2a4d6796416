package monitoring

import (
	"go/ast"
	goparser "go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// findingSources are the packages that create the findings of doctor.
var findingSources = []string{"internal/monitoring/health", "internal/system/host", "internal/cli/clientcmd/diagnose"}

var findingID = regexp.MustCompile(`^"[a-z-]*[a-z]"$`)

// findingsInSource returns the IDs of all findings, and whether each may be urgent: it is unless the source shows that
// its level is always Soon or Hint.
func findingsInSource(t *testing.T) map[string]bool {
	all := map[string]bool{}
	add := func(e ast.Expr, urgent bool) {
		if literal, ok := e.(*ast.BasicLit); ok && findingID.MatchString(literal.Value) {
			id := strings.Trim(literal.Value, `"`)
			all[id] = all[id] || urgent
		}
	}
	visit := func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CompositeLit:
			fields := map[string]ast.Expr{}
			for _, element := range n.Elts {
				if pair, ok := element.(*ast.KeyValueExpr); ok {
					fields[types.ExprString(pair.Key)] = pair.Value
				}
			}
			urgent := fields["Urgent"] != nil // a host.Problem has no level
			if level := fields["Level"]; level != nil {
				name := strings.TrimPrefix(types.ExprString(level), "health.")
				urgent = name != "Soon" && name != "Hint"
			}
			if n.Type == nil || !strings.HasSuffix(types.ExprString(n.Type), "Verdict") {
				add(fields["ID"], urgent)
			}
		case *ast.AssignStmt:
			if strings.HasSuffix(types.ExprString(n.Lhs[0]), ".ID") {
				add(n.Rhs[0], true)
			}
		case *ast.ValueSpec:
			if len(n.Values) > 0 && (n.Names[0].Name == "id" || (n.Type != nil && types.ExprString(n.Type) == "Problem")) {
				add(n.Values[0], true)
			}
		}
		return true
	}
	for _, dir := range findingSources {
		names, _ := filepath.Glob("../../" + dir + "/*.go") // the pattern is valid
		for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
			file, err := goparser.ParseFile(token.NewFileSet(), name, nil, 0)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(file, visit)
		}
	}
	return all
}

// TestAlerts_CoverTheUrgentFindings checks that each finding that doctor may show as URGENT or NOW is named by an alert,
// or by the manual with the reason why it has none.
func TestAlerts_CoverTheUrgentFindings(t *testing.T) {
	covered := map[string]string{}
	for _, r := range rules(t) {
		for id := range strings.FieldsSeq(r.Annotations["findings"]) {
			covered[id] = r.Alert
		}
	}
	text, err := os.ReadFile(referenceFile)
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(text), "| urgent finding without an alert | reason |\n|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	for row := range strings.Lines(table) {
		for id := range strings.FieldsSeq(strings.NewReplacer("`", "", ",", "").Replace(strings.Split(row, "|")[1])) {
			if alert, ok := covered[id]; ok {
				t.Errorf("the manual says that %s has no alert, but it has %s", id, alert)
			}
			covered[id] = "the manual"
		}
	}

	findings := findingsInSource(t)
	for id, urgent := range findings {
		if urgent && covered[id] == "" {
			t.Errorf("%s may be urgent: add it to the findings of an alert, or give the reason in docs/reference/health.md", id)
		}
	}
	for id, where := range covered {
		if _, ok := findings[id]; !ok {
			t.Errorf("%s names %s, which doctor does not report", where, id)
		}
	}
}
