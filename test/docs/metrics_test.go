//go:build process

package docs

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/process"
)

// A documentedMetric is a registration in the source.
type documentedMetric struct {
	name, kind, help string
	labels           []string
	proxy            bool
}

var (
	listedMetric = regexp.MustCompile(`^(kvorum|etcd|grpc|os)_\w+$`)
	registering  = regexp.MustCompile(`^(Counter|Gauge|Histogram)s?(Func)?$`)
	exported     = regexp.MustCompile(`(?m)^# HELP (\w+) (.*)\n# TYPE \w+ (\w+)$`)
)

// TestMetricReference compares docs/reference/metrics.md with the registrations in the source. A running server would not show
// metrics that have no samples yet; it only confirms that no registration was missed.
func TestMetricReference(t *testing.T) {
	var own, etcd, proxy strings.Builder
	kinds := map[string]string{} // of a member's metrics
	for _, m := range registeredMetrics(t) {
		rows := &etcd
		switch {
		case m.proxy:
			rows = &proxy
		case kinds[m.name] != "":
			continue
		case strings.HasPrefix(m.name, "kvorum_"):
			rows = &own
		}
		if !m.proxy {
			kinds[m.name] = m.kind
		}
		if len(m.labels) > 0 {
			m.name += "{" + strings.Join(m.labels, ",") + "}"
		}
		fmt.Fprintf(rows, "| `%s` | %s | %s |\n", m.name, m.kind, cell(m.help))
	}
	columns := []string{"metric", "type", "description"}
	checkGenerated(t, "../../docs/reference/metrics.md", "metrics", strings.Join([]string{
		section("kvorum's own metrics", own.String(), columns...),
		section("Metrics with etcd's names", etcd.String(), columns...),
		section("Metrics of the proxy", proxy.String(), columns...),
	}, "\n"))

	response, err := http.Get(process.Start(t, process.Options{}).ClientURL() + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	all := exported.FindAllStringSubmatch(string(text), -1)
	if err != nil || len(all) < 100 {
		t.Fatalf("read %d metrics, %v", len(all), err)
	}
	for _, m := range all {
		name, unused, kind := m[1], strings.HasSuffix(m[2], "kept for dashboards."), m[3]
		if listedMetric.MatchString(name) && !unused && kinds[name] != kind {
			t.Errorf("a member exports the %s %s, but the reference has %q", kind, name, kinds[name])
		}
	}
}

// section returns a table below a heading.
func section(title, rows string, columns ...string) string {
	return "## " + title + "\n\n" + table(rows, columns...)
}

// registeredMetrics returns the metrics in the order of the source, in which a help text may refer to the one before.
func registeredMetrics(t *testing.T) (all []documentedMetric) {
	t.Helper()
	source := os.DirFS("../..")
	err := fs.WalkDir(source, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && name != "." &&
			(name[0] == '.' || slices.Contains([]string{"test", "testdata", "bin", "dist"}, entry.Name())) {
			return fs.SkipDir
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		text, err := fs.ReadFile(source, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for node := range ast.Preorder(file) {
			if m, ok := registration(node); ok {
				m.proxy = strings.HasPrefix(name, "internal/proxy/")
				all = append(all, m)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// registration recognizes a call of a metric.Registry, and a row {name, help, function} in a table of gauges.
func registration(node ast.Node) (m documentedMetric, ok bool) {
	var arguments []ast.Expr
	switch node := node.(type) {
	case *ast.CallExpr:
		if method, ok := node.Fun.(*ast.SelectorExpr); ok {
			if kind := registering.FindStringSubmatch(method.Sel.Name); kind != nil {
				m.kind, arguments = strings.ToLower(kind[1]), node.Args
			}
		}
	case *ast.CompositeLit:
		if len(node.Elts) == 3 {
			if _, ok := node.Elts[2].(*ast.FuncLit); ok {
				m.kind, arguments = "gauge", node.Elts
			}
		}
	}
	var texts []string
	for _, argument := range arguments {
		if literal, ok := argument.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			text, _ := strconv.Unquote(literal.Value) // the parser has checked it
			texts = append(texts, text)
		}
	}
	if len(texts) < 2 || !listedMetric.MatchString(texts[0]) {
		return m, false
	}
	m.name, m.help, m.labels = texts[0], texts[1], texts[2:]
	return m, true
}
