//go:build process

package docs

import (
	"bytes"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestOpenAPI compares docs/openapi.yaml with the description that a server derives from its routes and their types.
func TestOpenAPI(t *testing.T) {
	const path = "../../docs/openapi.yaml"
	response, err := http.Get(process.Start(t, process.Options{}).ClientURL() + "/api/v1/openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	served, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("%s: %v", response.Status, err)
	}
	checkRowsAreComplete(t, served)
	if *update {
		if err := os.WriteFile(path, served, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if stored, err := os.ReadFile(path); err != nil || !bytes.Equal(stored, served) {
		t.Errorf("%s is not current: run go test -tags process ./test/docs -run %s -update (%v)", path, t.Name(), err)
	}
}

var wildcard = regexp.MustCompile(`\{\w+\}`)

// An operation is the description of one route.
type operation struct {
	ID          string `yaml:"operationId"`
	Summary     string
	Tags        []string
	Permission  []string `yaml:"x-permission"`
	Consistency string   `yaml:"x-consistency"`
	Parameters  []struct {
		Name, In, Description string
		Required              bool
	}
}

// operationsOf returns the operations of an OpenAPI description by path and method.
func operationsOf(t *testing.T, text []byte) map[string]map[string]operation {
	t.Helper()
	var description struct {
		Paths map[string]map[string]operation
	}
	if err := yaml.Unmarshal(text, &description); err != nil {
		t.Fatal(err)
	}
	return description.Paths
}

// checkRowsAreComplete finds the routes whose rows omit a part of their description.
func checkRowsAreComplete(t *testing.T, text []byte) {
	names := map[string]bool{"": true}
	for path, operations := range operationsOf(t, text) {
		for method, o := range operations {
			route := strings.ToUpper(method) + " " + path
			if names[o.ID] || o.Summary == "" || slices.Contains(o.Tags, "") {
				t.Errorf("%s needs a unique Name, a Summary and a Tag", route)
			}
			names[o.ID] = true
			var inPath []string
			for _, p := range o.Parameters {
				if p.Description == "" {
					t.Errorf("%s: the parameter %s needs a description", route, p.Name)
				}
				if p.In == "path" {
					inPath = append(inPath, "{"+p.Name+"}")
				}
			}
			if want := wildcard.FindAllString(path, -1); !slices.Equal(inPath, want) {
				t.Errorf("%s: Parameters must list the wildcards %v in order, and lists %v", route, want, inPath)
			}
		}
	}
}
