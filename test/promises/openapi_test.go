//go:build process

package promises

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// probeOpenAPI returns the operations in docs/openapi.yaml with their parameters, statuses, headers and fields. Package docs checks
// that the file describes the server.
func probeOpenAPI(t *testing.T, s subject) (lines []string) {
	text, err := os.ReadFile(filepath.Join(s.source, "docs", "openapi.yaml"))
	must(t, err)
	var document struct {
		Paths      map[string]any
		Components map[string]map[string]any
	}
	must(t, yaml.Unmarshal(text, &document))

	// walk replaces each reference by its target, so that components may be renamed. entered prevents endless recursion.
	var walk func(path string, value any, entered []string)
	walk = func(path string, value any, entered []string) {
		switch v := value.(type) {
		case map[string]any:
			if reference, ok := v["$ref"].(string); ok {
				kind, name, _ := strings.Cut(strings.TrimPrefix(reference, "#/components/"), "/")
				if !slices.Contains(entered, reference) {
					walk(path, document.Components[kind][name], append(slices.Clip(entered), reference))
				}
				return
			}
			if name, isParameter := v["name"].(string); isParameter {
				path += " " + name
			}
			lines = append(lines, path)
			for key, child := range v {
				if _, isObject := child.(map[string]any); isObject || !slices.Contains(annotations, key) {
					walk(path+" "+key, child, entered)
				}
			}
		case []any:
			for _, element := range v {
				walk(path, element, entered)
			}
		default:
			lines = append(lines, fmt.Sprint(path, " ", v))
		}
	}
	for route, operations := range document.Paths {
		walk(route, operations, nil)
	}
	return lines
}

// annotations are the keys of OpenAPI whose values do not affect a client.
var annotations = []string{"description", "summary", "tags", "name"}
