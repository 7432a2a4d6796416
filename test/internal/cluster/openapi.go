package cluster

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"
)

// node is a part of the OpenAPI description.
type node = map[string]any

// descriptionFile is found before a test can change its directory. The packages of features are directly below test.
var descriptionFile, _ = filepath.Abs("../../docs/openapi.yaml")

var description = sync.OnceValue(func() (d node) {
	text, err := os.ReadFile(descriptionFile)
	if err == nil {
		err = yaml.Unmarshal(text, &d)
	}
	if err != nil {
		panic(err)
	}
	return d
})

// below follows names and references. It returns nil if a name is missing.
func below(n node, names ...string) node {
	for _, name := range names {
		n, _ = n[name].(node)
		if wrapped, ok := n["allOf"].([]any); ok && len(wrapped) == 1 { // a reference with a description
			n, _ = wrapped[0].(node)
		}
		if ref, ok := n["$ref"].(string); ok {
			n = below(description(), strings.Split(ref, "/")[1:]...)
		}
	}
	return n
}

// routes finds the described path of a request.
var routes = sync.OnceValue(func() *http.ServeMux {
	paths := http.NewServeMux()
	for pattern := range below(description(), "paths") {
		paths.Handle(pattern, http.NotFoundHandler())
	}
	return paths
})

// checkDescribed requires that the description has the status of a response below /api/v1, and every field of its body.
func checkDescribed(t testing.TB, request string, r Response) {
	t.Helper()
	method, target, _ := strings.Cut(request, " ")
	if _, isBenchmark := t.(*testing.B); isBenchmark || strings.HasPrefix(target, "/") {
		return
	}
	_, pattern := routes().Handler(httptest.NewRequest(method, path.Join("/", target), nil))
	responses := below(description(), "paths", pattern, strings.ToLower(method), "responses")
	if responses == nil && (r.Status == http.StatusNotFound || r.Status == http.StatusMethodNotAllowed) {
		return // there is no such route
	}
	described := below(responses, strconv.Itoa(r.Status))
	if described == nil && slices.Contains([]int{400, 401, 403, 503, 504}, r.Status) { // the statuses that the default names
		described = below(responses, "default")
	}
	if described == nil {
		t.Fatalf("%s: the status %d is not described", request, r.Status)
	}
	var body any
	if r.Header.Get("Content-Type") == "application/json" && json.Unmarshal([]byte(r.Body), &body) == nil {
		checkFields(t, request, body, below(described, "content", "application/json", "schema"))
	}
}

func checkFields(t testing.TB, where string, value any, schema node) {
	t.Helper()
	if schema == nil {
		t.Fatalf("%s is not described", where)
	}
	if len(schema) == 1 && schema["description"] != nil { // any JSON
		return
	}
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			checkFields(t, where+"[]", item, below(schema, "items"))
		}
	case node:
		required, _ := schema["required"].([]any)
		for _, name := range required {
			if _, ok := value[name.(string)]; !ok {
				t.Errorf("%s lacks the required field %s", where, name)
			}
		}
		for name, field := range value {
			described := below(schema, "properties", name)
			if described == nil {
				described = below(schema, "additionalProperties") // the values of a map
			}
			checkFields(t, where+" ."+name, field, described)
		}
	}
}
