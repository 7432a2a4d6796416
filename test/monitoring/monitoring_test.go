// Package monitoring tests the dashboard and the alerting rules in deploy/monitoring with the parsers
// of Grafana and Prometheus.
package monitoring

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"log/slog"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grafana/grafana-foundation-sdk/go/cog/plugins"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

const (
	dashboardFile = "../../deploy/monitoring/dashboard.json"
	alertsFile    = "../../deploy/monitoring/alerts.yaml"
	guideFile     = "../../docs/guides/monitoring.md"
	referenceFile = "../../docs/reference/health.md"
)

var promQL = parser.NewParser(parser.Options{})

// query is a PromQL expression, with the labels that texts beside it use.
type query struct {
	where, expr string
	labels      []string
}

// usedLabel matches a label in the template of an alert, or in the legend of a panel.
var usedLabel = regexp.MustCompile(`\$labels\.(\w+)|\{\{ *(\w+) *\}\}`)

func labelsIn(text string) (names []string) {
	for _, m := range usedLabel.FindAllStringSubmatch(text, -1) {
		names = append(names, m[1]+m[2])
	}
	return names
}

// dashboardQueries also checks that Grafana knows all fields of the dashboard.
func dashboardQueries(t *testing.T) (all []query) {
	text, err := os.ReadFile(dashboardFile)
	if err != nil {
		t.Fatal(err)
	}
	plugins.RegisterDefaultPlugins()
	// Without a problem, it returns an empty list that is not nil.
	if err := new(dashboard.Dashboard).UnmarshalJSONStrict(text); err != nil && err.Error() != "" {
		t.Fatalf("%s:\n%v", dashboardFile, err)
	}
	var d struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	if err := json.Unmarshal(text, &d); err != nil {
		t.Fatal(err)
	}
	for _, p := range d.Panels {
		for _, target := range p.Targets {
			expr := strings.NewReplacer("$__rate_interval", "5m", "$job", "kvorum").Replace(target.Expr)
			all = append(all, query{p.Title, expr, labelsIn(target.LegendFormat)})
		}
	}
	return all
}

func rules(t *testing.T) (all []rulefmt.Rule) {
	groups, errs := rulefmt.ParseFile(alertsFile, false, model.UTF8Validation, promQL, slog.Default())
	for _, err := range errs {
		t.Fatal(err)
	}
	for _, g := range groups.Groups {
		all = append(all, g.Rules...)
	}
	return all
}

func alertQueries(t *testing.T) (all []query) {
	for _, r := range rules(t) {
		all = append(all, query{r.Alert, r.Expr, labelsIn(r.Annotations["summary"] + r.Annotations["description"])})
	}
	return all
}

// TestQueries_UseWhatMembersExport runs a cluster, and compares the metrics and labels of all queries
// with what its members export. They are processes, since this module selects other versions of the server's
// dependencies.
func TestQueries_UseWhatMembersExport(t *testing.T) {
	exported := map[string][]string{"up": {}} // labels of each metric
	cluster := process.StartCluster(t, 3, process.Options{Flags: []string{"--backup-to=" + t.TempDir()}})
	conn := cluster[0].Dial(t)
	members, err := pb.NewClusterClient(conn).MemberList(t.Context(), &pb.MemberListRequest{})
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.Post(cluster[0].ClientURL()+"/api/v1/queues/mail", "text/plain", strings.NewReader("job"))
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	wait.For(t, "the metrics of the queue", func() bool {
		scrape(t, cluster[0].ClientURL(), exported)
		return exported["kvorum_queue_jobs"] != nil
	})
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: members.Members[0].ID}
	if _, err := pb.NewMaintenanceClient(conn).Alarm(t.Context(), alarm); err != nil {
		t.Fatal(err)
	}
	secure := startWithExpiringClient(t)
	wait.For(t, "the certificate of the client", func() bool {
		scrape(t, secure.ClientURL(), exported)
		return exported["kvorum_client_certificate_expiry_timestamp_seconds"] != nil
	})
	for _, s := range append(cluster, secure) {
		scrape(t, s.ClientURL(), exported)
	}

	for _, q := range append(dashboardQueries(t), alertQueries(t)...) {
		expr, err := promQL.ParseExpr(q.expr)
		if err != nil {
			t.Errorf("%s: %v", q.where, err)
			continue
		}
		known := []string{"job", "instance", "le", "value", "$value"} // Prometheus adds them
		parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
			selector, ok := node.(*parser.VectorSelector)
			if !ok {
				return nil
			}
			own, ok := exported[selector.Name]
			if !ok {
				t.Errorf("%s: no member exports %s", q.where, selector.Name)
			}
			for _, m := range selector.LabelMatchers {
				if m.Name != labels.MetricName && m.Name != "job" && !slices.Contains(own, m.Name) {
					t.Errorf("%s: %s has no label %s", q.where, selector.Name, m.Name)
				}
			}
			known = append(known, own...)
			return nil
		})
		parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
			if a, ok := node.(*parser.AggregateExpr); ok {
				q.labels = append(q.labels, a.Grouping...)
			}
			return nil
		})
		for _, name := range q.labels {
			if !slices.Contains(known, name) {
				t.Errorf("%s: there is no label %s", q.where, name)
			}
		}
	}
}

// startWithExpiringClient starts a server with TLS, and connects a client whose certificate is due for renewal.
func startWithExpiringClient(t *testing.T) *process.Server {
	ca := authority.New(t, "ca")
	cert, key := ca.Issue("server").Files(t)
	s := process.Start(t, process.Options{Cert: cert, Key: key, Flags: []string{"--trusted-ca-file=" + ca.File()}})
	pair := ca.Issue("shop", func(c *x509.Certificate) { c.NotBefore = time.Now().AddDate(-1, 0, 0) })
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{pair.TLS(t)}}
	config.RootCAs.AppendCertsFromPEM(ca.PEM)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: config}}
	t.Cleanup(client.CloseIdleConnections)
	response, err := client.Get("https://" + s.ClientAddr + "/version")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	return s
}

func scrape(t *testing.T, url string, exported map[string][]string) {
	response, err := http.Get(url + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		series, _, _ := strings.Cut(lines.Text(), " ")
		if end := strings.LastIndexByte(lines.Text(), '}'); end > 0 {
			series = lines.Text()[:end+1]
		}
		if strings.HasPrefix(series, "#") {
			continue
		}
		metric, err := promQL.ParseMetric(series)
		if err != nil {
			t.Fatalf("%s: %v", series, err)
		}
		names := []string{}
		metric.Range(func(l labels.Label) { names = append(names, l.Name) })
		exported[metric.Get(labels.MetricName)] = names
	}
}

// TestAlerts_HaveRemedies checks that each alert says what to do, and links to a heading that exists.
func TestAlerts_HaveRemedies(t *testing.T) {
	text, err := os.ReadFile(guideFile)
	if err != nil {
		t.Fatal(err)
	}
	reference, err := os.ReadFile(referenceFile)
	if err != nil {
		t.Fatal(err)
	}
	headings := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		if title, ok := strings.CutPrefix(line, "#"); ok {
			title = strings.TrimSpace(strings.TrimLeft(title, "#"))
			headings[strings.ReplaceAll(strings.ToLower(title), " ", "-")] = true
		}
	}
	for _, r := range rules(t) {
		page, anchor, _ := strings.Cut(r.Annotations["runbook_url"], "#")
		if page != "file:///usr/share/doc/kvorum/docs/guides/monitoring.md" || !headings[anchor] {
			t.Errorf("%s links to %s#%s, which does not exist", r.Alert, page, anchor)
		}
		if r.Annotations["summary"] == "" || r.Annotations["description"] == "" || r.Labels["severity"] == "" {
			t.Errorf("%s has no summary, description or severity", r.Alert)
		}
		if !strings.Contains(string(reference), "`"+r.Alert+"`") {
			t.Errorf("docs/reference/health.md does not describe %s", r.Alert)
		}
	}
}
