package httpapi

import (
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/serve/modules"
	"github.com/kvorum/kvorum/metric"
)

var wildcard = regexp.MustCompile(`\{\w+\}`)

// TestOpenAPI_DescribesAllRoutes compares methods, paths and parameters in both directions.
func TestOpenAPI_DescribesAllRoutes(t *testing.T) {
	served := map[string][]string{}
	add := func(pattern, parameters string) {
		if strings.Contains(pattern, Prefix) {
			names := append(strings.Fields(parameters), wildcard.FindAllString(pattern, -1)...)
			served[pattern] = slices.Sorted(slices.Values(names))
		}
	}
	for _, r := range routes {
		add(r.pattern, r.parameters)
	}
	for _, m := range modules.New(coord.Host{Metrics: new(metric.Registry), Logger: slog.New(slog.DiscardHandler)}).All {
		for _, r := range m.Routes() {
			add(r.Pattern, r.Parameters)
		}
	}

	type parameter struct {
		Ref      string `yaml:"$ref"`
		Name, In string
		Schema   struct{ Type string }
	}
	var description struct {
		Paths map[string]map[string]struct {
			Summary    string
			Parameters []parameter
			Responses  map[string]any
		}
		Components struct{ Parameters map[string]parameter }
	}
	text, err := os.ReadFile("../../../docs/openapi.yaml")
	if err == nil {
		err = yaml.Unmarshal(text, &description)
	}
	if err != nil {
		t.Fatal(err)
	}
	described := map[string][]string{}
	for path, operations := range description.Paths {
		for method, operation := range operations {
			var names []string
			for _, p := range operation.Parameters {
				if p.Ref != "" {
					p = description.Components.Parameters[strings.TrimPrefix(p.Ref, "#/components/parameters/")]
				}
				if p.In == "path" {
					p.Name = "{" + p.Name + "}"
				} else if p.Schema.Type == "array" {
					p.Name += "..."
				}
				names = append(names, p.Name)
			}
			pattern := strings.ToUpper(method) + " " + Prefix + path[1:]
			described[pattern] = slices.Sorted(slices.Values(names))
			if operation.Summary == "" || len(operation.Responses) == 0 {
				t.Errorf("%s needs a summary and responses", pattern)
			}
		}
	}
	if diff := cmp.Diff(served, described); diff != "" {
		t.Errorf("docs/openapi.yaml differs from the routes (-served +described):\n%s", diff)
	}
}
